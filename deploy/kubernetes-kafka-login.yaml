# Patches the StatefulSet in kubernetes.yaml so that Kafka clients must authenticate. The steps are
# in kubernetes-kafka-outside.yaml. The patch survives when you reapply kubernetes.yaml.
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
