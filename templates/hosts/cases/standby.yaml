# Only the best priority is listed; standby instances appear when no other is up.
services:
  - {name: db, instance: a, address: 10.0.0.1, port: 5432, priority: 5}
  - {name: db, instance: b, address: 10.0.0.2, port: 5432, priority: 50}
  - {name: cache, instance: c, address: 10.0.0.3, port: 6379, priority: 50}
