# Three Baton nodes, each on its own machine, that require TLS and API tokens. "Install" in
# docs/operations/kubernetes.md creates the Secrets baton-cluster and baton-tls, which they need.
# The image is not published: load it on those machines, or push it to your registry and set its
# name below.
#
# Do not apply this file to a cluster that runs without TLS, because switching is a planned stop.
# To upgrade such a cluster, change only the image in the file that you installed it from.
#
# Pods do not restart automatically. After any change, reapply the file and run:
#   kubectl rollout restart statefulset baton && deploy/rollout.sh
# Requires Kubernetes 1.27 or later. kubernetes-kafka.yaml adds a port for Kafka clients.
apiVersion: v1
kind: ConfigMap
metadata:
  name: baton-nodes
  labels: {app.kubernetes.io/name: baton}
data:
  # The node that each pod runs. A pod that has lost its volume needs a new node id: see "A volume is
  # lost on Kubernetes" in docs/operations/runbook.md.
  baton-1.toml: |
    node-id = 1
    peers = "1=baton-1.baton-nodes:7700,2=baton-2.baton-nodes:7700,3=baton-3.baton-nodes:7700"
  baton-2.toml: |
    node-id = 2
    peers = "1=baton-1.baton-nodes:7700,2=baton-2.baton-nodes:7700,3=baton-3.baton-nodes:7700"
  baton-3.toml: |
    node-id = 3
    peers = "1=baton-1.baton-nodes:7700,2=baton-2.baton-nodes:7700,3=baton-3.baton-nodes:7700"
---
apiVersion: v1
kind: Service
metadata:
  name: baton-nodes
  labels: {app.kubernetes.io/name: baton}
spec:
  # DNS names for all pods, ready or not: a node needs them to form the quorum that makes it ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: http, port: 7600}
    - {name: peer, port: 7700}
---
apiVersion: v1
kind: Service
metadata:
  name: baton
  labels: {app.kubernetes.io/name: baton}
spec:
  # For workers and operators: ready nodes only.
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: http, port: 7600, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: baton
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: baton}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: baton
  labels: {app.kubernetes.io/name: baton}
spec:
  serviceName: baton-nodes
  replicas: 3
  ordinals: {start: 1}
  # A node needs a quorum to become ready, so an ordered start would wait forever for the first pod.
  podManagementPolicy: Parallel
  # A rolling update would restart a pod while another one is down. rollout.sh waits.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # Deleted data must never come back under the same node id.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: baton}
  template:
    metadata:
      # kubernetes-kafka-outside.yaml exposes only pods with the second label.
      labels: {app.kubernetes.io/name: baton, baton-kafka-login: required}
    spec:
      # A node exits within 10 s after BATON_STOP_DELAY_MS.
      terminationGracePeriodSeconds: 20
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7600
        runAsGroup: 7600
        fsGroup: 7600
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # For a trial with fewer machines than nodes, as in kind or minikube, delete `affinity`.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: baton}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: baton}
      containers:
        - name: baton
          image: baton:0.10.0
          args: [serve, "--config=/etc/baton-nodes/$(POD_NAME).toml"]
          # The settings for Kafka clients, if kubernetes-kafka.yaml has been applied.
          envFrom: [{configMapRef: {name: baton-kafka, optional: true}}]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes 1.35 and later copy this label from the pod's machine.
            - name: BATON_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: BATON_DATA, value: /var/lib/baton}
            - {name: BATON_HTTP, value: "0.0.0.0:7600"}
            - {name: BATON_PROBES, value: "0.0.0.0:7601"}
            - {name: BATON_PEER, value: "0.0.0.0:7700"}
            - {name: BATON_ADVERTISE, value: "$(POD_NAME).baton-nodes:7600"}
            # Services still send requests to a pod for a moment after its SIGTERM.
            - {name: BATON_STOP_DELAY_MS, value: "5000"}
            - {name: BATON_SECRET_FILE, value: /etc/baton/secret}
            - {name: BATON_TLS_CERT, value: /etc/baton-tls/baton.pem}
            - {name: BATON_TLS_KEY, value: /etc/baton-tls/baton.key}
            - {name: BATON_TLS_CA, value: /etc/baton-tls/ca.pem}
            - {name: BATON_PRINCIPALS, value: /etc/baton-tls/principals}
            # For commands that you run with `kubectl exec`.
            - {name: BATON_CA, value: /etc/baton-tls/ca.pem}
            # Kafka clients must log in. A node with a Kafka port does not start without this file.
            - {name: BATON_UPSTREAM_USER, value: /etc/baton-upstream/user}
            - {name: BATON_LOG_FORMAT, value: json}
          ports:
            - {name: http, containerPort: 7600}
            - {name: probes, containerPort: 7601}
            - {name: peer, containerPort: 7700}
            - {name: kafka, containerPort: 9092}
          # /healthz does not depend on other nodes, so a lost quorum restarts nothing.
          startupProbe: {httpGet: {path: /healthz, port: probes}, periodSeconds: 1, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: probes}, periodSeconds: 10, timeoutSeconds: 3, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: probes}, periodSeconds: 2, timeoutSeconds: 2}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            # The state budget is an eighth of this limit.
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/baton}
            - {name: cluster, mountPath: /etc/baton, readOnly: true}
            - {name: tls, mountPath: /etc/baton-tls, readOnly: true}
            - {name: nodes, mountPath: /etc/baton-nodes, readOnly: true}
            - {name: kafka, mountPath: /etc/baton-kafka, readOnly: true}
            - {name: upstream, mountPath: /etc/baton-upstream, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: baton-cluster, defaultMode: 0440}
        - name: tls
          secret: {secretName: baton-tls, defaultMode: 0440}
        - name: nodes
          configMap: {name: baton-nodes}
        - name: kafka
          secret: {secretName: baton-kafka, defaultMode: 0440, optional: true}
        - name: upstream
          secret: {secretName: baton-upstream, defaultMode: 0440, optional: true}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
