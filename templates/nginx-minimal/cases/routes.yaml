# A backup, a stripped prefix, a wildcard, a route without an instance that is up, an internal name, and a password, which closes its route.
services:
  - {name: shop, instance: a, address: 10.0.0.1, port: 80, route: shop.example}
  - {name: shop, instance: b, address: "fd00::2", port: 80, route: shop.example, priority: 20}
  - {name: api, instance: c, address: 10.0.0.3, port: 80, route: shop.example/api, strip: true}
  - {name: rest, instance: d, address: 10.0.0.4, port: 443, route: "*.example", options: {https: true}}
  - {name: old, instance: e, address: 10.0.0.5, port: 80, route: old.example/v1, state: draining}
  - {name: private, instance: g, address: 10.0.0.7, port: 80, route: api.internal}
  - name: admin
    instance: f
    address: 10.0.0.6
    port: 80
    route: shop.example/admin
    options: {auth: {users: {ann: "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a"}}}
