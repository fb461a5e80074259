# Containers claim routes with their labels: two with one image and different routes, a second claim, a wildcard host, a
# stripped path. A claim cannot take over the route from `vars`.
vars:
  listen: 127.0.0.1:8080
  stats_socket: ""
  routes:
    - {host: fixed.example, path: /, service: web}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: "one.example,fixed.example"}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, route: two.example}
  - {name: thief, instance: c, address: 10.0.0.3, port: 80, route: one.example}
  - {name: "odd; } name", instance: d, address: 10.0.0.4, port: 80, route: "*.any.example"}
  - {name: api, instance: e, address: 10.0.0.5, port: 80, route: one.example/api, strip: true, timeout: 300, body_max: 1048576}
  - {name: api, instance: f, address: 10.0.0.6, port: 80, route: two.example/v1, state: draining}
