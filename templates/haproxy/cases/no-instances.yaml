# A backend without servers answers 503.
keys: {}
