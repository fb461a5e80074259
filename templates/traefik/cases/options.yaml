# TLS and headers, overlapping paths, and a wildcard that gets the requests that a host's own routes do not match.
vars:
  routes: []
services:
  - {name: api, instance: a, address: 10.0.0.1, port: 80, route: shop.example/api, strip: true, timeout: 9, body_max: 1000}
  - {name: old, instance: b, address: 10.0.0.2, port: 80, route: shop.example/api/, state: draining}
  - name: rest
    instance: c
    address: fd00::3
    port: 443
    route: "*.example"
    options:
      https: true
      request_headers: {x-forwarded-proto: https, x-secret: ""}
      response_headers: {content-security-policy: "default-src 'self'; img-src *"}
  - {name: admin, instance: d, address: 10.0.0.4, port: 80, route: admin.example, options: {tls: required}}
