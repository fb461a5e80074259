# No instance is up: the backups stay the same, so only weights change.
vars: {routes: [{host: _, path: /, service: web}]}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, state: draining}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, state: draining}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: draining, priority: 20}
