# haproxy under confd. Mount or copy your resources and templates to /etc/confd; see docs/guides/own-proxy.md.
FROM haproxy:lts
COPY --from=muster /usr/bin/muster /usr/bin/
# The image's user may write only to /var/lib/haproxy.
ENV CONFD_STATE_DIR=/var/lib/haproxy/confd
CMD ["muster", "confd", "--exec", "haproxy -W -db -f /var/lib/haproxy/haproxy.cfg"]
