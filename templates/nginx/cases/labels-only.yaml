# Only routes from labels: a host with one path, whose other paths get a 404.
vars:
  routes: []
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: one.example/api}
