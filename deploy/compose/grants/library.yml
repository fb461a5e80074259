# The Python library etcd3 writes a key while it holds a lock, which it keeps below /locks/. Use any image that has
# Python and that library.
#
#   muster grant add jobs --write /jobs/,/locks/
services:
  job:
    image: ${PYTHON_IMAGE:-python-etcd3}
    command:
      - python3
      - -c
      - |
        import etcd3
        store = etcd3.client(host="unix", port="/muster/store.sock")
        with store.lock("report"):
            store.put("/jobs/library", "done")
    volumes: ["/var/lib/muster/grants/jobs:/muster:ro"]
