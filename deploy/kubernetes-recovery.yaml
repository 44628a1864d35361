# A pod that mounts the volume of a stopped node, for `baton restore` and `baton backup --data`. The
# steps are in docs/operations/kubernetes.md. Use the same image and storage as in kubernetes.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-baton-1
  labels: {app.kubernetes.io/name: baton}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: baton-recovery
  labels: {app.kubernetes.io/name: baton-recovery}
spec:
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 7600
    runAsGroup: 7600
    fsGroup: 7600
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: baton
      image: baton:0.10.0
      # The image has no `sleep`, so a throwaway node on loopback keeps the pod running.
      args: [dev, --nodes=1, --http-port=0, --data=/tmp/idle]
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {memory: 1Gi}
      securityContext:
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/baton}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-baton-1}}
    - {name: tmp, emptyDir: {}}
