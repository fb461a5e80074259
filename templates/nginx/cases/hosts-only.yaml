# No catch-all route: other hosts get a 404. The name is too long for nginx's default hash bucket.
vars:
  routes:
    - {host: shop-frontend-staging.eu-west-1.internal.example.com, path: /, service: web}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
