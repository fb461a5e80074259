# The demo's web server: no base image is pulled. Context: a folder `root` with the program `demo-web` and the libraries it needs.
FROM scratch
COPY root/ /
EXPOSE 8080
STOPSIGNAL SIGTERM
ENTRYPOINT ["/demo-web"]
