/receivers: '[{"name":"ops","mail":["a@x.test","b@x.test"],"repeat":4},{"name":"none","repeat":1500000}]'
