# Three replicas of holdfast-node, on an etcd cluster that you provide.
# Documentation/Server.md explains the settings, and creates the secrets holdfast-tls and holdfast-tokens.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast
data:
  etcd: etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379
  regions.toml: |
    [deployment]
    local = "us"
    regions = ["us", "eu"]

    [regions.eu]
    url = "https://eu.example/writes"
    headers = { Authorization = "Bearer ${EU_TOKEN}" }
---
# The address for clients, which leads only to pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: clients}
spec:
  selector: {app.kubernetes.io/name: holdfast}
  ports:
    - {name: api, port: 7001, targetPort: api}
---
# Gives each pod a name that also works while it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-pods
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: pods}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: holdfast}
  ports:
    - {name: api, port: 7001, targetPort: api}
    - {name: probes, port: 7002, targetPort: probes}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
spec:
  maxUnavailable: 1
  # A pod that is not ready serves no clients, and must not block the draining of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
spec:
  replicas: 3
  # A replica that needs a snapshot is not ready until another one runs, so the others must not wait for it. Updates
  # still replace one pod at a time.
  podManagementPolicy: Parallel
  serviceName: holdfast-pods
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The hook preStop takes 5 s, and the node's shutdown up to 9 s.
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: holdfast}
      containers:
        - name: node
          # Replace this with the name under which you have pushed the image.
          image: localhost/holdfast:2.0.0
          imagePullPolicy: IfNotPresent
          args:
            - run
            - /var/lib/holdfast/node
            - --name=$(POD_NAME)
            - --etcd=$(ETCD)
            - --listen=0.0.0.0:7001
            - --advertise=$(POD_NAME).holdfast-pods:7001
            - --probe-listen=0.0.0.0:7002
            - --log-format=json
            - --config=/etc/holdfast/config/regions.toml
            - --http-authority=/etc/holdfast/tls/ca.crt
            - --http-certificate=/etc/holdfast/tls/tls.crt
            - --http-key=/etc/holdfast/tls/tls.key
            - --http-tokens=/etc/holdfast/tokens/tokens
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: ETCD
              valueFrom:
                configMapKeyRef: {name: holdfast, key: etcd}
            - name: EU_TOKEN
              valueFrom:
                secretKeyRef: {name: holdfast-tokens, key: eu-token}
          ports:
            - {name: api, containerPort: 7001}
            - {name: probes, containerPort: 7002}
          # The probes answer before the store is open, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /live, port: probes}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: probes}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # New connections still arrive while Kubernetes removes the pod from the Service.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 250m, memory: 1536Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # Do not use subPath, with which Kubernetes does not update the files.
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: config, mountPath: /etc/holdfast/config, readOnly: true}
            - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
            - {name: tokens, mountPath: /etc/holdfast/tokens, readOnly: true}
      volumes:
        - name: config
          configMap: {name: holdfast}
        - name: tls
          secret: {secretName: holdfast-tls}
        - name: tokens
          secret: {secretName: holdfast-tokens}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
