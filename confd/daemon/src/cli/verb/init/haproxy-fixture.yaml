# `muster confd test` renders each case from its keys, without a store.
# If you change the service in the resource, change it in these keys too.
- resource: haproxy
  name: a drained instance gets no traffic
  keys:
    /services/web/web-1: >-
      {"version": 1, "name": "web", "instance": "web-1", "id": "web-1", "node": "h1", "state": "up",
      "address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}],
      "port": 80, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
      "tags": [], "meta": {}, "updated_at": "2026-01-01T00:00:00.000Z"}
    /services/web/web-2: >-
      {"version": 1, "name": "web", "instance": "web-2", "id": "web-2", "node": "h1", "state": "draining",
      "address": "10.0.0.2", "addresses": [{"address": "10.0.0.2", "family": "ipv4"}],
      "port": 80, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
      "tags": [], "meta": {}, "updated_at": "2026-01-01T00:00:00.000Z"}
  contains: ["10.0.0.1:80"]
  lacks: ["10.0.0.2"]
- resource: haproxy
  name: no instance
  contains: ["backend app"]
  lacks: ["    server "]
