# The sidecar of haproxy.yml: muster beside the haproxy that checks its files.
ARG muster_image
ARG haproxy_image
FROM ${muster_image} AS muster
FROM ${haproxy_image}
COPY --from=muster /usr/bin/muster /usr/bin/
LABEL muster.enable="false"
USER 65532:65532
# haproxy's image sets SIGUSR1.
STOPSIGNAL SIGTERM
ENTRYPOINT ["muster"]
