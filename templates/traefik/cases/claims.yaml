# Routes that containers claim with their labels, plus one from `vars`.
vars:
  routes:
    - {name: own, rule: "Host(`own.example`)", service: web}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: "one.example,*.any.example"}
  - {name: api, instance: b, address: 10.0.0.2, port: 80, route: one.example/api, strip: true}
  - {name: api, instance: c, address: 10.0.0.3, port: 80, route: "*/health", state: down}
