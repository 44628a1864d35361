# Kafka clients for the nodes of kubernetes.yaml: one port inside the cluster. TLS selects the broker by
# its host name (docs/kafka/gateway.md). Every pod can reach the port, and clients need no password.
# kubernetes-kafka-outside.yaml requires a login, and publishes the port.
#
# 1. Replace below: kafka.example.com by a domain of yours, the address of your Kafka cluster, and
#    "default" in default.svc.cluster.local by the namespace. Each broker of Kafka needs a service with
#    the letter b and its id, as b1 to b3.
# 2. Make a certificate for both domains, or let cert-manager write the same secret:
#      baton certificate ca
#      baton certificate node '*.kafka.example.com' kafka.example.com '*.default.svc.cluster.local'
#      kubectl create secret tls baton-kafka --cert any.kafka.example.com.pem --key any.kafka.example.com.key
# 3. kubectl apply -f deploy/kubernetes-kafka.yaml -f deploy/kubernetes.yaml
#    If the nodes run already: kubectl rollout restart statefulset baton && deploy/rollout.sh
#
# Clients connect to baton-kafka.default.svc.cluster.local:9092.
apiVersion: v1
kind: ConfigMap
metadata:
  name: baton-kafka
  labels: {app.kubernetes.io/name: baton}
data:
  BATON_UPSTREAM: kafka.kafka.svc.cluster.local:9092
  BATON_KAFKA: 0.0.0.0:9092
  BATON_KAFKA_DOMAIN: kafka.example.com:9092,default.svc.cluster.local:9092
  BATON_KAFKA_CERT: /etc/baton-kafka/tls.crt
  BATON_KAFKA_KEY: /etc/baton-kafka/tls.key
---
apiVersion: v1
kind: Service
metadata:
  name: baton-kafka
  labels: {app.kubernetes.io/name: baton}
spec:
  # The first address of clients inside of the cluster.
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: b1
  labels: {app.kubernetes.io/name: baton}
spec:
  # The brokers of Kafka, through any node.
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: b2
  labels: {app.kubernetes.io/name: baton}
spec:
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: b3
  labels: {app.kubernetes.io/name: baton}
spec:
  selector: {app.kubernetes.io/name: baton}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: n1
  labels: {app.kubernetes.io/name: baton}
spec:
  # The nodes of Baton, for groups.
  selector: {statefulset.kubernetes.io/pod-name: baton-1}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: n2
  labels: {app.kubernetes.io/name: baton}
spec:
  selector: {statefulset.kubernetes.io/pod-name: baton-2}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: n3
  labels: {app.kubernetes.io/name: baton}
spec:
  selector: {statefulset.kubernetes.io/pod-name: baton-3}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
