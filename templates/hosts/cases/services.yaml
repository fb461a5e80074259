# Each address once, whichever port; both families; only instances that are up.
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: web, instance: a-tls, address: 10.0.0.1, port: 443}
  - {name: web, instance: b, address: "fd00::5", port: 80}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: draining}
  - {name: db, instance: a, address: 10.0.0.9, port: 5432}
