# A backend without servers answers 503.
vars: {routes: [{host: _, path: /, service: web}]}
keys: {}
