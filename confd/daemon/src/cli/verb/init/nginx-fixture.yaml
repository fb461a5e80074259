# `muster confd test` renders each case without a store.
# If you change the service in the resource, change it here too.
- resource: nginx
  name: a drained instance gets no traffic
  services:
    - {name: web, address: 10.0.0.1, port: 80}
    - {name: web, address: 10.0.0.2, port: 80, state: draining}
  contains: ["10.0.0.1:80"]
  lacks: ["10.0.0.2"]
- resource: nginx
  name: no instance
  contains: ["server 127.0.0.1:1 down;"]
