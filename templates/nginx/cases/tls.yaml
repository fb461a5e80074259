# HTTPS for the hosts with a certificate, one of them through a wildcard; the others stay as they are.
vars:
  listen: 127.0.0.1:8080
  listen_tls: 127.0.0.1:8443
  tls_port: 8443
  certificates:
    - {names: [shop.example, "*.shop.example"], file: certificates/shop.pem}
  routes: []
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: "shop.example,plain.example"}
  - {name: api, instance: b, address: 10.0.0.2, port: 80, route: "api.shop.example/v1"}
