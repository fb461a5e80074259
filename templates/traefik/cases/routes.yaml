# Only the best priority; draining is left out; a service without instances keeps its router.
vars:
  routes:
    - {name: shop, rule: "Host(`shop.example`) && PathPrefix(`/`)", service: shop, entry_points: [web, websecure]}
    - {name: api, rule: "PathPrefix(`/api`)", service: api}
    - {name: api-old, rule: "PathPrefix(`/v1`)", service: api}
  health_path: /healthz
services:
  - {name: shop, instance: a, address: 10.0.0.1, port: 8080}
  - {name: shop, instance: b, address: "fd00::5", port: 8080}
  - {name: shop, instance: c, address: 10.0.0.3, port: 8080, state: draining}
  - {name: shop, instance: d, address: 10.0.0.4, port: 8080, priority: 20}
