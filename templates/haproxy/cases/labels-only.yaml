# Only routes from labels, one of them for every host.
vars:
  stats_socket: ""
  routes: []
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80, route: "one.example,*"}
