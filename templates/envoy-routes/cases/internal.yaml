# An internal name, and a public one of the same kind.
services:
  - {name: api, instance: a, address: 10.0.0.1, port: 80, route: api.internal}
  - {name: shop, instance: b, address: 10.0.0.2, port: 80, route: shop.example}
