# The only login service has no instance. The other routes stay.
vars:
  routes: []
services:
  - {name: app, instance: a, address: 10.0.0.1, port: 80, route: app.example, options: {forward_auth: {host: login, port: 80, uri: /}}}
  - {name: web, instance: b, address: 10.0.0.2, port: 80, route: web.example}
