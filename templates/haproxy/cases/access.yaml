# Address lists, login services, redirects, rate limits, sticky clients and gRPC, behind a load balancer.
vars:
  routes: []
  trusted_proxies: [10.9.0.0/16]
  proxy_protocol: ["127.0.0.1:21302"]
services:
  - {name: login, instance: l, address: 10.0.0.9, port: 9091}
  - name: app
    instance: a
    address: 10.0.0.1
    port: 80
    route: app.example
    options: {forward_auth: {host: login, port: 9091, uri: "/verify?rd=%2F", headers: [remote-user]}, compress: true}
  - name: far
    instance: b
    address: 10.0.0.2
    port: 80
    route: far.example
    options: {forward_auth: {host: login.example.com, port: 443, https: true, uri: /verify}}
  - name: office
    instance: c
    address: 10.0.0.3
    port: 80
    route: office.example
    options: {allow: [10.0.0.0/8, "fd00::/8"], rate_limit: {requests: 10, period_seconds: 1, burst: 20}, http2: true}
  - {name: www, instance: d, address: 10.0.0.4, port: 80, route: www.example, options: {redirect: {to: "https://app.example", keep: all, permanent: true}}}
  - {name: cart, instance: e, address: 10.0.0.5, port: 80, route: shop.example, options: &seat {sticky: {cookie: seat, secure: true, same_site: Lax}}}
  - {name: cart, instance: f, address: "fd00::6", port: 80, route: shop.example, options: *seat}
