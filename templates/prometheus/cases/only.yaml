# Only the services named in `only`.
vars:
  only: [node-exporter]
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: node-exporter, instance: a, address: 10.0.0.1, port: 9100}
