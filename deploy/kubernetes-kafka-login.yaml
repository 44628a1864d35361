# A patch for the StatefulSet of kubernetes.yaml: Kafka clients must log in. The steps are in
# kubernetes-kafka-outside.yaml. Applying kubernetes.yaml again keeps the patch.
spec:
  template:
    metadata:
      labels: {baton-kafka-login: required}
    spec:
      containers:
        - name: baton
          env:
            - {name: BATON_UPSTREAM_USER, value: /etc/baton-upstream/user}
          volumeMounts:
            - {name: upstream, mountPath: /etc/baton-upstream, readOnly: true}
      volumes:
        - name: upstream
          secret: {secretName: baton-upstream, defaultMode: 0440}
