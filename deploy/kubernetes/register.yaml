# Pods that register themselves as the service `web` (Kubernetes 1.30 or later). A second container keeps the pod registered
# while the application passes its check. See docs/guides/kubernetes.md.
#
# The application is an example: replace the ConfigMap and the container `web` with your own. Like many real applications, it
# listens at once, but answers 503 for its first seconds.
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
data:
  nginx.conf: |
    pid /tmp/nginx.pid;
    error_log stderr warn;
    events {}
    http {
        access_log off;
        client_body_temp_path /tmp/body;
        proxy_temp_path /tmp/proxy;
        fastcgi_temp_path /tmp/fastcgi;
        uwsgi_temp_path /tmp/uwsgi;
        scgi_temp_path /tmp/scgi;
        server {
            listen 8080;
            if (!-f /tmp/ready) { return 503; }
            return 200 "hello from $hostname\n";
        }
    }
---
# For clients inside the cluster. muster does not need this Service.
apiVersion: v1
kind: Service
metadata:
  name: web
  labels: {app.kubernetes.io/name: web}
spec:
  selector: {app.kubernetes.io/name: web}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {app.kubernetes.io/name: web}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  # Kubernetes does not know when the proxies have a new pod. This gives them time, before it stops an old one.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: web}
  template:
    metadata:
      labels: {app.kubernetes.io/name: web, muster-store-client: "true"}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: web
          image: nginx:stable
          command: [sh, -c, "(sleep 8; touch /tmp/ready) & exec nginx -c /etc/web/nginx.conf -g 'daemon off;'"]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 1
          # The application keeps serving while the pod is deregistered and the proxies reload.
          lifecycle:
            preStop: {sleep: {seconds: 10}}
          resources: &small
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: web, mountPath: /etc/web}
            - {name: tmp, mountPath: /tmp}
        # A plain container, because a native sidecar gets its stop signal only after the application has exited.
        - name: register
          image: muster:latest
          imagePullPolicy: IfNotPresent
          args:
            - ctl
            - service
            - register
            - web
            - --address=$(POD_IP)
            - --port=8080
            - --check-http=/health
            # The pod also starts while the store is away.
            - --retry
            # The record outlasts a restart of the whole store, whose Service needs some seconds to find the members again.
            - --ttl=30
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: MUSTER_ENDPOINTS, value: "http://muster-store:2379"}
            # Without this Secret, the command does not log in.
            - name: MUSTER_USER
              valueFrom: {secretKeyRef: {name: muster-register, key: username, optional: true}}
            - {name: MUSTER_PASSWORD_FILE, value: /etc/login/password}
          resources: *small
          securityContext: *locked
          volumeMounts:
            - {name: login, mountPath: /etc/login}
      volumes:
        - name: web
          configMap: {name: web}
        - name: login
          secret: {secretName: muster-register, optional: true}
        - name: tmp
          emptyDir: {}
