# Names that differ in case are one upstream. UDP and names that are not DNS labels are left out.
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
  - {name: Web, instance: b, address: 10.0.0.2, port: 80}
  - {name: dns, instance: a, address: 10.0.0.4, port: 53, proto: udp}
  - {name: "odd; } name", instance: a, address: 10.0.0.5, port: 80}
  # DNS would answer with the protected instance too.
  - {name: mixed, instance: a, address: 10.0.0.8, port: 80}
  - {name: mixed, instance: b, address: 10.0.0.9, port: 80, route: mixed.example, options: {allow: [10.0.0.0/8]}}
