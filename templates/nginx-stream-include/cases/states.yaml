# Both protocols; draining and down are left out, a lower priority is a backup, no instances give a placeholder.
vars:
  listeners:
    - {listen: "127.0.0.1:21302", service: postgres, proto: tcp}
    - {listen: "127.0.0.1:21303", service: dns, proto: udp}
    - {listen: "127.0.0.1:21304", service: nobody, proto: tcp}
services:
  - {name: postgres, instance: a, address: 10.0.0.1, port: 5432}
  - {name: postgres, instance: b, address: 10.0.0.2, port: 5432, priority: 20}
  - {name: postgres, instance: c, address: 10.0.0.3, port: 5432, state: draining}
  - {name: postgres, instance: d, address: 10.0.0.4, port: 5432, state: down}
  - {name: dns, instance: a, address: 10.0.0.1, port: 53, proto: udp, weight: 10}
  - {name: dns, instance: b, address: "fd00::5", port: 53, proto: udp}
  - {name: dns, instance: c, address: 10.0.0.1, port: 53, proto: tcp}
