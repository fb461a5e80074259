# The owner of shop.example/api has no record, and a load balancer stands in front.
vars: {routes: [], trusted_proxies: [10.9.0.0/16]}
keys:
  /muster/routes/services/shop.example/: '{"service":"shop"}'
  /muster/routes/services/shop.example/api: '{"service":"api","strip":true}'
services:
  - {name: shop, instance: a, address: 10.0.0.1, port: 80, route: shop.example}
