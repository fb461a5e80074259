# A rule from the variables is closed if its service's own routes are protected.
vars:
  routes:
    - {name: web, rule: "PathPrefix(`/`)", service: web}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: web.example, options: {allow: [10.0.0.0/8]}}
