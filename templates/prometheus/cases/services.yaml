# One target for each instance, also while it drains; down and UDP instances are left out.
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: web, instance: b, address: "fd00::5", port: 80, state: draining}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: down}
  - {name: dns, instance: a, address: 10.0.0.1, port: 53, proto: udp}
  - {name: node-exporter, instance: a, address: 10.0.0.1, port: 9100}
