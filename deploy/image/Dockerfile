# The image with all parts; no base image is pulled. dev/scripts/image.sh builds rootfs.tar reproducibly, so the layer is
# reproducible too.
FROM scratch
ADD rootfs.tar /
# Keep these after ADD: for earlier lines, the classic builder uses the host architecture instead of the target's.
ARG VERSION=0
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
LABEL org.opencontainers.image.title="muster" \
      org.opencontainers.image.description="Service discovery for hosts that run containers: store, registrator, confd" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.created="$CREATED"
# Not registered by default: every part inherits the exposed ports, but only the store listens on them.
LABEL muster.enable="false"
# Default data location for `store` and `up`.
WORKDIR /var/lib/muster
ENV XDG_DATA_HOME=/var/lib
# Not a host user. A registrator also needs the group of the engine's socket (--group-add).
USER 65532:65532
# Client and peer ports.
EXPOSE 2379 2380
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 CMD ["muster", "health"]
STOPSIGNAL SIGTERM
# Lets a command that has only the flags of etcd, registrator or confd start that program.
ENV MUSTER_IN_IMAGE=1
ENTRYPOINT ["muster"]
# Starts etcd or confd if their variables are set, and otherwise prints the help.
CMD ["--from-environment"]
