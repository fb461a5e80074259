# Draining gets weight 0, maintenance is disabled, starting and down are left out, weights stay within bounds.
vars: {routes: [{host: _, path: /, service: web}]}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, state: draining}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: maintenance}
  - {name: web, instance: d, address: 10.0.0.4, port: 80, state: down}
  - {name: web, instance: e, address: "fd00::5", port: 80, weight: 1000}
  - {name: web, instance: f, address: 10.0.0.1, port: 80}
