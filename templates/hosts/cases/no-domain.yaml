# Without a domain, only the service names are listed.
vars: {domain: ""}
services:
  - {name: web, instance: a, address: 10.0.0.1, port: 80}
