# Three nodes of Baton, each on a machine of its own. Nothing is in a registry: load the image on these
# machines, or push it to a registry of yours and name it below. Create the secret first:
#   (umask 077; head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' > secret)
#   kubectl create secret generic baton-cluster --from-file=secret
#   kubectl apply -f deploy/kubernetes.yaml
# For Kafka clients, kubernetes-kafka.yaml adds one port inside and one outside of the cluster.
apiVersion: v1
kind: Service
metadata:
  name: baton-nodes
  labels: {app.kubernetes.io/name: baton}
spec:
  # Names for the pods. A node is not ready before it has a quorum, and needs the names to get one.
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
  # Node ids start at 1. The ordinal is in the label pod-index, so no shell is needed to derive the id.
  ordinals: {start: 1}
  # A node becomes ready only with a quorum: started one after the other, the first would wait forever.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # Deleted data must never come back under the same node id.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: baton}
  template:
    metadata:
      labels: {app.kubernetes.io/name: baton}
    spec:
      # A node stops within 10 s.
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
          image: baton:0.3.0
          args: [serve]
          # The settings for Kafka clients, if kubernetes-kafka.yaml has been applied.
          envFrom: [{configMapRef: {name: baton-kafka, optional: true}}]
          env:
            - name: BATON_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: BATON_DATA, value: /var/lib/baton}
            - {name: BATON_HTTP, value: "0.0.0.0:7600"}
            - {name: BATON_PEER, value: "0.0.0.0:7700"}
            - {name: BATON_ADVERTISE, value: "$(POD_NAME).baton-nodes:7600"}
            - name: BATON_PEERS
              value: 1=baton-1.baton-nodes:7700,2=baton-2.baton-nodes:7700,3=baton-3.baton-nodes:7700
            - {name: BATON_SECRET_FILE, value: /etc/baton/secret}
            # Only in a network that you trust. Otherwise use TLS and tokens (docs/security.md).
            - {name: BATON_INSECURE, value: "true"}
            - {name: BATON_LOG_FORMAT, value: json}
          ports:
            - {name: http, containerPort: 7600}
            - {name: peer, containerPort: 7700}
            - {name: kafka, containerPort: 9092}
          # /healthz does not depend on other nodes, so a lost quorum restarts nothing.
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 1, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 3, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 2}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/baton}
            - {name: cluster, mountPath: /etc/baton, readOnly: true}
            - {name: kafka, mountPath: /etc/baton-kafka, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: baton-cluster, defaultMode: 0440}
        - name: kafka
          secret: {secretName: baton-kafka, defaultMode: 0440, optional: true}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
