# nginx with confd as a native sidecar (Kubernetes 1.29 or later). confd writes the first configuration before nginx
# starts, and stops after it. They share a folder and a PID namespace, and confd reloads nginx and verifies the result.
# The upstream is the service `web` under /services. Kubernetes does not register pods there: use a registrator on
# Docker hosts, `muster ctl service register`, or write the records yourself.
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
    # New workers prove that nginx has accepted the file. Otherwise confd restores the previous one, on which nginx can restart.
    reload:
      driver: nginx
      # confd's container has no nginx that could check the file first.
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
        {% for s in [s for s in services(name="web", state="up") if s.weight > 0] %}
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
apiVersion: apps/v1
kind: Deployment
metadata:
  name: front
  labels: {app.kubernetes.io/name: front}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: front}
  template:
    metadata:
      labels: {app.kubernetes.io/name: front}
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
        - name: confd
          image: muster:latest
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          args:
            - confd
            - --endpoints=http://muster-store:2379
            - --confdir=/etc/confd
            - --state-dir=/config/state
            - --listen=0.0.0.0:9102
          ports:
            - {name: status, containerPort: 9102}
          # nginx starts once the first configuration is written.
          startupProbe:
            httpGet: {path: /readyz, port: status}
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: status}
            periodSeconds: 10
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Mount the whole ConfigMap: subPath mounts do not receive updates.
            - {name: confd, mountPath: /etc/confd}
            - {name: config, mountPath: /config}
      containers:
        - name: nginx
          image: nginx:stable
          command: [nginx, -c, /config/nginx.conf, -g, "daemon off;"]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            tcpSocket: {port: http}
          # Requests still arrive briefly after the pod is removed from its Service.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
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
        - name: config
          emptyDir: {}
        - name: tmp
          emptyDir: {}
