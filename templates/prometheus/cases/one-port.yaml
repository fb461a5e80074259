# Two services at one port are two jobs; a duplicate is one target.
services:
  - {name: api, instance: a, address: 10.0.0.1, port: 80}
  - {name: api, instance: b, address: 10.0.0.1, port: 80}
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
