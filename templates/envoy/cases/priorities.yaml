# Priorities become 0, 1, … without gaps, as Envoy requires; draining is reported; no instances give an empty list.
vars:
  clusters: [web, dns, nobody]
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, weight: 50, state: draining}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, priority: 30}
  - {name: web, instance: d, address: "fd00::5", port: 80, state: down}
  - {name: dns, instance: a, address: "fd00::6", port: 53, proto: udp}
