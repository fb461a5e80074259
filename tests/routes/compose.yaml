# Services as users of three other front ends write them, and one with muster's label.
version: "3.8"
x-web: &web
  image: muster-demo-web
  ports: ["8080"]
services:
  shop:
    <<: *web
    labels:
      SERVICE_NAME: shop
      muster.route: shop.test
      muster.route.timeout: 3s
  blog:
    <<: *web
    environment:
      - VIRTUAL_HOST=blog.test,www.blog.test
      - VIRTUAL_PORT=8080
      - LETSENCRYPT_HOST=blog.test
      # It leaves at its stop signal, whatever is in flight.
      - DRAIN_MS=0
  api:
    <<: *web
    labels:
      - "traefik.enable=true"
      - "traefik.http.routers.api.rule=Host(`api.wiki.test`) && PathPrefix(`/v1`)"
      - "traefik.http.routers.api.entrypoints=web"
      - "traefik.http.routers.api.middlewares=cut,safe@docker"
      - "traefik.http.middlewares.cut.stripprefix.prefixes=/v1"
      - "traefik.http.middlewares.safe.headers.contentSecurityPolicy=default-src 'self'; img-src *"
      - "traefik.http.services.api.loadbalancer.server.port=8080"
  wiki:
    <<: *web
    labels:
      caddy: "http://*.wiki.test"
      caddy.reverse_proxy: "{{upstreams 8080}}"
