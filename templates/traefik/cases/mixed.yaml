# A rule from the variables serves the open instance beside a protected one with a route of its own.
vars:
  routes:
    - {name: web, rule: "PathPrefix(`/`)", service: web}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: web.example, options: {allow: [10.0.0.0/8]}}
  - {name: web, instance: b, address: 10.0.0.2, port: 80}
