# nginx with confd as a native sidecar (Kubernetes 1.30 or later). An init container writes the first configuration, and
# the sidecar keeps it current. The sidecar shares a folder and a PID namespace with nginx, reloads it and verifies the result.
# The upstream is the service `web` under /services, which the pods of register.yaml or a registrator on a Docker host register.
# See docs/guides/kubernetes.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: front-confd
data:
  nginx.yaml: |
    src: nginx.conf.tera
    dest: /config/nginx.conf
    keys: [/services/]
    vars:
      listen: 0.0.0.0:8080
    # A stopped nginx rejects nothing, so only this check keeps a file on which it can start.
    check_cmd: nginx -t -q -e stderr -c {{src}}
    # New workers prove that nginx has accepted the file. Otherwise confd restores the previous one, on which nginx can restart.
    reload:
      driver: nginx
      # check_cmd has run `nginx -t` already.
      command: ""
      pid_file: /config/nginx.pid
      # The first configuration is written before nginx starts.
      absent: fine
  nginx.conf.tera: |
    pid /config/nginx.pid;
    error_log stderr warn;
    worker_shutdown_timeout 60s;
    events { worker_connections 1024; }
    http {
        access_log off;
        # The image is read-only.
        client_body_temp_path /tmp/body;
        proxy_temp_path /tmp/proxy;
        fastcgi_temp_path /tmp/fastcgi;
        uwsgi_temp_path /tmp/uwsgi;
        scgi_temp_path /tmp/scgi;
        upstream web {
            zone web 128k;
        {% for s in [s for s in services(name="web", protected=false) if s.weight > 0] %}
            server {{ s.hostport }} weight={{ s.weight }};
        {% else %}
            server 127.0.0.1:1 down;
        {% endfor %}
            keepalive 32;
        }
        server {
            listen {{ vars.listen | nginx_quote }};
            location / {
                proxy_pass http://web;
                proxy_http_version 1.1;
                proxy_set_header Connection "";
                proxy_connect_timeout 1s;
            }
        }
    }
---
apiVersion: v1
kind: Service
metadata:
  name: front
  labels: {app.kubernetes.io/name: front}
spec:
  selector: {app.kubernetes.io/name: front}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: front
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: front}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: front
  labels: {app.kubernetes.io/name: front}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: front}
  template:
    metadata:
      labels: {app.kubernetes.io/name: front, muster-store-client: "true"}
    spec:
      # Longer than nginx's old workers may take (worker_shutdown_timeout).
      terminationGracePeriodSeconds: 75
      shareProcessNamespace: true
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        # Both run as the same user, so that confd may signal nginx.
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # nginx starts once this container has written the first configuration.
        - name: first-render
          # It has an nginx, which checks each file. Build it on the image that the container nginx runs.
          image: muster:nginx
          imagePullPolicy: IfNotPresent
          # After a node's crash, this container runs again, and finds the PID file of an nginx that has gone.
          command: [sh, -c, 'rm -f /config/nginx.pid && exec muster "$@"', sh]
          args: [confd, --onetime, --confdir=/etc/confd, --state-dir=/config/state]
          env: &store
            - {name: MUSTER_ENDPOINTS, value: "http://muster-store:2379"}
            # Without this Secret, confd does not log in.
            - name: MUSTER_USER
              valueFrom: {secretKeyRef: {name: muster-confd, key: username, optional: true}}
            - {name: MUSTER_PASSWORD_FILE, value: /etc/login/password}
          resources: &small
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: &mounts
            # Mount the whole ConfigMap and the whole Secret: subPath mounts do not receive updates.
            - {name: confd, mountPath: /etc/confd}
            - {name: login, mountPath: /etc/login}
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
        - name: confd
          image: muster:nginx
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          args: [confd, --confdir=/etc/confd, --state-dir=/config/state, "--listen=0.0.0.0:9102"]
          env: *store
          ports:
            - {name: status, containerPort: 9102}
          # No startup or readiness probe: either would take a working nginx out of its Service while the store is away.
          livenessProbe:
            httpGet: {path: /livez, port: status}
            periodSeconds: 10
            timeoutSeconds: 5
          resources: *small
          securityContext: *locked
          volumeMounts: *mounts
      containers:
        - name: nginx
          image: nginx:stable
          command: [nginx, -c, /config/nginx.conf, -g, "daemon off;"]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
          # Requests still arrive briefly after the pod is removed from its Service.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext: *locked
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: confd
          configMap:
            name: front-confd
            items:
              - {key: nginx.yaml, path: conf.d/nginx.yaml}
              - {key: nginx.conf.tera, path: templates/nginx.conf.tera}
        - name: login
          secret: {secretName: muster-confd, optional: true}
        - name: config
          emptyDir: {}
        - name: tmp
          emptyDir: {}
