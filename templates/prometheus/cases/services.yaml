# One target for each instance that names its path, also while it drains; down and UDP instances are left out.
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, meta: {metrics_path: /metrics}}
  - {name: web, instance: b, address: "fd00::5", port: 80, state: draining, meta: {metrics_path: /stats, metrics_scheme: https}}
  - {name: web, instance: c, address: 10.0.0.3, port: 80, state: down, meta: {metrics_path: /metrics}}
  - {name: dns, instance: a, address: 10.0.0.1, port: 53, proto: udp, meta: {metrics_path: /metrics}}
  - {name: redis, instance: a, address: 10.0.0.1, port: 6379}
