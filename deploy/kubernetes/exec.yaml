# nginx under `confd --exec`, in an image that does not contain muster (Kubernetes 1.30 or later). An init container copies the
# binary into a shared folder. The resource and the template are those of the ConfigMap in sidecar.yaml.
# See docs/guides/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: front-exec
  labels: {app.kubernetes.io/name: front-exec}
spec:
  selector: {app.kubernetes.io/name: front-exec}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: front-exec
  labels: {app.kubernetes.io/name: front-exec}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: front-exec}
  template:
    metadata:
      labels: {app.kubernetes.io/name: front-exec, muster-store-client: "true"}
    spec:
      # Longer than nginx's old workers may take (worker_shutdown_timeout).
      terminationGracePeriodSeconds: 75
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: copy-muster
          # The image with the tag `latest` has no shell and no cp.
          image: muster:nginx
          imagePullPolicy: IfNotPresent
          command: [cp, /usr/bin/muster, /opt/muster/]
          resources: &small
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: muster, mountPath: /opt/muster}
      containers:
        - name: nginx
          image: nginx:stable
          command: [/opt/muster/muster]
          args:
            - confd
            - --confdir=/etc/confd
            - --state-dir=/config/state
            - --listen=0.0.0.0:9102
            - --exec=nginx -c /config/nginx.conf -g "daemon off;"
          env:
            - {name: MUSTER_ENDPOINTS, value: "http://muster-store:2379"}
            # Without this Secret, confd does not log in.
            - name: MUSTER_USER
              valueFrom: {secretKeyRef: {name: muster-confd, key: username, optional: true}}
            - {name: MUSTER_PASSWORD_FILE, value: /etc/login/password}
          ports:
            - {name: http, containerPort: 8080}
            - {name: status, containerPort: 9102}
          # This probe asks nginx. confd's /readyz fails after a restart without the store, although nginx works.
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: status}
            periodSeconds: 10
            timeoutSeconds: 5
          # Requests still arrive briefly after the pod is removed from its Service.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources: *small
          securityContext: *locked
          volumeMounts:
            - {name: muster, mountPath: /opt/muster, readOnly: true}
            - {name: confd, mountPath: /etc/confd}
            - {name: login, mountPath: /etc/login}
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: muster
          emptyDir: {}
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
