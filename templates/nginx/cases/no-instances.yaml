# A service without instances keeps a server that never gets a request.
vars: {routes: [{host: _, path: /, service: web}]}
keys:
  /services/web/broken: not a record
