# Patches the StatefulSet in kubernetes.yaml to require TLS and API tokens. The steps are in
# docs/operations/kubernetes.md. The patch survives when you reapply kubernetes.yaml.
spec:
  template:
    spec:
      containers:
        - name: baton
          env:
            - {name: BATON_TLS_CERT, value: /etc/baton-tls/baton.pem}
            - {name: BATON_TLS_KEY, value: /etc/baton-tls/baton.key}
            - {name: BATON_TLS_CA, value: /etc/baton-tls/ca.pem}
            - {name: BATON_PRINCIPALS, value: /etc/baton-tls/principals}
            # For commands that you run with `kubectl exec`.
            - {name: BATON_CA, value: /etc/baton-tls/ca.pem}
          startupProbe: {httpGet: {scheme: HTTPS}}
          livenessProbe: {httpGet: {scheme: HTTPS}}
          readinessProbe: {httpGet: {scheme: HTTPS}}
          volumeMounts:
            - {name: tls, mountPath: /etc/baton-tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: baton-tls, defaultMode: 0440}
