# A service whose last instance is drained or has weight 0 gets no servers.
# Two others, one of them with two instances; UDP and names that are not DNS labels are left out.
vars:
  routes:
    - {host: example.org, path: /api/, service: api_v1}
    - {host: _, path: /, service: none}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, state: draining}
  - {name: api_v1, instance: a, address: 10.0.0.3, port: 9000}
  - {name: worn, instance: a, address: 10.0.0.6, port: 80, state: draining}
  - {name: worn, instance: b, address: 10.0.0.7, port: 80, weight: 0}
  - {name: dns, instance: a, address: 10.0.0.4, port: 53, proto: udp}
  - {name: "odd; } name", instance: a, address: 10.0.0.5, port: 80}
  # DNS would answer with the protected instance too.
  - {name: mixed, instance: a, address: 10.0.0.8, port: 80}
  - {name: mixed, instance: b, address: 10.0.0.9, port: 80, route: mixed.example, options: {allow: [10.0.0.0/8]}}
