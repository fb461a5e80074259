env: {NAME: web, EMPTY: ""}
keys:
  /app/color: blue
  /app/empty: ""
  /app/db/host: h
  /app/db/pool/max: "3"
  /app/db-old/host: o
  /odd*/a: "say \"a\"\n{{ b }}"
  /json: '{"ports": [80, 443], "tags": ["http", "v2"]}'
records:
  - {name: web, id: a, node: n2, address: 10.0.0.1, state: up, tags: [v2, http], meta: {zone: eu west, rank: "7"}, routes: [{host: shop.test, path: /}]}
  - {name: web, id: b, node: n1, address: 10.0.0.2, state: up, tags: [http, v1.0]}
  - {name: web, id: c, node: n1, address: 10.0.0.3, state: down, tags: [old]}
  - {name: web, id: d, node: n3, address: 10.0.0.4, state: draining, routes: [{host: shop.test, path: /}]}
  - {name: api, id: e, node: n1, address: 10.0.0.5, state: up, tags: [http]}
  - {name: db, id: f, node: n1, address: 10.0.0.6, state: starting, routes: [{host: db.test, path: /}]}
