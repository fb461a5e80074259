# The image for `muster up --proxy`: the program on a base that has nginx, a shell and CA roots. dev/scripts/image.sh builds
# rootfs.tar.
ARG BASE=nginx:stable
FROM ${BASE}
ADD rootfs.tar /
RUN nginx -v && muster version && test -s /etc/ssl/certs/ca-certificates.crt
ARG VERSION=0
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
LABEL org.opencontainers.image.title="muster with nginx" \
      org.opencontainers.image.description="Addresses, HTTPS and DNS names for containers" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.created="$CREATED"
# The proxy is not a service to register.
LABEL muster.enable="false"
# Root opens the engine's socket and ports 80 and 443; nginx's workers run as another user.
USER 0:0
WORKDIR /var/lib/muster
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 CMD ["muster", "health"]
# nginx's image sets SIGQUIT.
STOPSIGNAL SIGTERM
# Lets a command that has only the flags of etcd, registrator or confd start that program.
ENV MUSTER_IN_IMAGE=1
ENTRYPOINT ["muster"]
CMD ["up", "--proxy"]
