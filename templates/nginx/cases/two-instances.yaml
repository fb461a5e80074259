# Instances in stable order; one that is not up, one that speaks UDP, and a second record of the same address are left out.
vars: {routes: [{host: _, path: /, service: web}]}
services:
  - {name: web, instance: b, address: 10.0.0.2, port: 80}
  - {name: web, instance: a, address: 10.0.0.1, port: 8080, weight: 50}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: draining}
  - {name: web, instance: d, address: 10.0.0.4, port: 80, state: starting}
  - {name: web, instance: e, address: 10.0.0.5, port: 53, proto: udp}
  - {name: web, instance: f, address: 10.0.0.2, port: 80}
  - {name: other, instance: g, address: 10.0.0.6, port: 80}
