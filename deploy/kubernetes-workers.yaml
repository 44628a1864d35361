# Three workers of the group `billing`. Set your own image, command and group. "Run workers" in
# docs/operations/kubernetes.md has the steps.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
spec:
  replicas: 3
  # An old pod stops only after a new one has been ready for 5 s.
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: billing}
  template:
    metadata:
      labels: {app.kubernetes.io/name: billing}
    spec:
      # Keeps the worker from being process 1, which ignores SIGTERM until it has a handler.
      shareProcessNamespace: true
      # More than a library's shutdown timeout, or than 15 s plus the stop timeout of `baton run`.
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: billing:1
          # For a worker that uses a library, replace both lines with your program.
          command: [baton, run, --keys, billing, --]
          args: [sh, -c, 'while echo "working on $BATON_KEY"; do sleep 5; done']
          env:
            # From another namespace: https://baton.NAMESPACE.svc:7600
            - {name: BATON_SERVERS, value: "https://baton:7600"}
            - {name: BATON_CA, value: /etc/baton/ca.pem}
            - {name: BATON_TOKEN_FILE, value: /etc/baton/token}
          # A release that cannot reach Baton never becomes ready, so it replaces no working pod.
          startupProbe:
            exec: {command: [baton, keys, list, billing]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          # With `prepare`, serve the library's `ready` and probe it. A release whose `prepare`
          # always fails then replaces no working pod.
          # readinessProbe:
          #   httpGet: {path: /ready, port: 8080}
          #   periodSeconds: 1
          #   failureThreshold: 1
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: baton, mountPath: /etc/baton, readOnly: true}
      volumes:
        - name: baton
          secret: {secretName: billing-baton}
