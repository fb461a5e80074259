# A protected path with one instance that lacks the password, and a route with an invalid hash.
vars:
  routes: []
services:
  - name: admin
    instance: a
    address: 10.0.0.1
    port: 80
    route: shop.example/admin
    options:
      auth:
        users:
          ann: $2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a
          bob: "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="
  - {name: admin, instance: b, address: 10.0.0.2, port: 80, route: shop.example/admin}
  - {name: bad, instance: c, address: 10.0.0.3, port: 80, route: shop.example/bad, options: {auth: {users: {"a;": "b\n}"}}}}
