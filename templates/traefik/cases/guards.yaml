# Address lists, login services, redirects, rate limits, compression, sticky cookies and HTTP/2.
vars:
  routes: []
services:
  - {name: login, instance: a, address: 10.0.0.1, port: 9091}
  - name: shop
    instance: b
    address: 10.0.0.2
    port: 80
    route: shop.example
    options:
      allow: [10.0.0.0/8, "fd00::/8"]
      forward_auth: {host: login, port: 9091, uri: "/verify?a=b", headers: [remote-user]}
      rate_limit: {requests: 5, period_seconds: 60, burst: 2}
      compress: true
      sticky: {cookie: id, http_only: true, same_site: Lax}
      http2: true
  - {name: lost, instance: c, address: 10.0.0.3, port: 80, route: lost.example, options: {forward_auth: {host: gone, port: 80, uri: /}}}
  - {name: far, instance: d, address: 10.0.0.4, port: 80, route: far.example, options: {forward_auth: {https: true, host: id.example, port: 443, uri: /}}}
  - {name: old, instance: e, address: 10.0.0.5, port: 80, route: old.example/a, options: {redirect: {to: /b, keep: rest, permanent: true}}}
