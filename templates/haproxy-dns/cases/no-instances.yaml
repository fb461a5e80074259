# Every host gets a 404.
keys: {}
