# nginx under confd. Mount or copy your resources and templates to /etc/confd; see docs/guides/own-proxy.md.
FROM nginx:stable
COPY --from=muster /usr/bin/muster /usr/bin/
CMD ["muster", "confd", "--exec", "/docker-entrypoint.sh nginx -g 'daemon off;'"]
