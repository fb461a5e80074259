# Three members of the store, on three nodes (Kubernetes 1.30 or later). Pods of this namespace with the label
# `muster-store-client: "true"` reach it at http://muster-store:2379.
# Each member has its own volume and a stable name. The disruption budget allows one member to be down.
# docs/guides/kubernetes.md shows how to start the store, add users, and replace a member that has lost its volume.
apiVersion: v1
kind: Service
metadata:
  name: muster-store
  labels: {app.kubernetes.io/name: muster-store}
spec:
  selector: {app.kubernetes.io/name: muster-store}
  ports:
    - {name: client, port: 2379}
---
# Peer names must resolve before the members are ready, because they need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: muster-store-peers
  labels: {app.kubernetes.io/name: muster-store}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: muster-store}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
# Other pods get only metrics and health checks. The cluster's network plugin must enforce network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-store
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: muster-store}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: muster-store}
      ports: [{port: 2379}, {port: 2380}]
    - from:
        - podSelector:
            matchLabels: {muster-store-client: "true"}
      ports: [{port: 2379}]
    - ports: [{port: 2381}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-store
spec:
  # Two of three are a majority.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: muster-store}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: muster-store
  labels: {app.kubernetes.io/name: muster-store}
spec:
  serviceName: muster-store-peers
  replicas: 3
  # All at once: the first members need each other to become ready.
  podManagementPolicy: Parallel
  # A rolling update gives each member time to receive clients again, before it stops the next.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: muster-store}
  template:
    metadata:
      labels: {app.kubernetes.io/name: muster-store}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
    spec:
      # Time to transfer leadership and drain clients.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: muster-store}
      containers:
        - name: store
          image: muster:latest
          imagePullPolicy: IfNotPresent
          args:
            - store
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/muster
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls=http://$(POD_NAME).muster-store-peers:2379
            - --initial-advertise-peer-urls=http://$(POD_NAME).muster-store-peers:2380
            - --initial-cluster=muster-store-0=http://muster-store-0.muster-store-peers:2380,muster-store-1=http://muster-store-1.muster-store-peers:2380,muster-store-2=http://muster-store-2.muster-store-peers:2380
            - --initial-cluster-token=muster-store
          env:
            # The ConfigMap exists only while a member is replaced. It is not in this file, so `kubectl apply` cannot reset it.
            - name: ETCD_INITIAL_CLUSTER_STATE
              valueFrom: {configMapKeyRef: {name: muster-store-join, key: state, optional: true}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Recovering a large store is slow. The other probes start after this one succeeds.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          # Requests still arrive briefly after the pod is removed from its Service.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/muster}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
