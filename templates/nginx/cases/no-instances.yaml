# A service without instances keeps a server that never gets a request.
keys:
  /services/web/broken: not a record
