# Lets the nodes in kubernetes.yaml serve Kafka clients, on one port inside the cluster. The TLS host
# name selects the broker (docs/kafka/addresses.md). Clients must log in, so your Kafka cluster must
# have SASL enabled, and Baton needs an account there (docs/kafka/connect.md).
# kubernetes-kafka-outside.yaml exposes the port.
#
# 1. Below, set the address of your Kafka cluster, replace kafka.example.com with your domain, and
#    replace "default" in default.svc.cluster.local with your namespace. Each Kafka broker needs a
#    service named "b" plus its id, like b1 to b3.
# 2. Create a certificate for both domains, or let cert-manager write the same secret:
#      baton certificate ca
#      baton certificate node '*.kafka.example.com' kafka.example.com '*.default.svc.cluster.local'
#      kubectl create secret tls baton-kafka --cert any.kafka.example.com.pem --key any.kafka.example.com.key
# 3. Store Baton's account, a file with the line MECHANISM:name:password:
#      kubectl create secret generic baton-upstream --from-file=user=upstream-user
# 4. Leave the groups of Kafka clients to Kafka's ACLs, and update the Secret as for an API token
#    (docs/operations/kubernetes.md#add-or-revoke-an-api-token):
#      echo '* admin * kafka' >> principals
# 5. kubectl apply -f deploy/kubernetes-kafka.yaml -f deploy/kubernetes.yaml
#    If the nodes are already running: kubectl rollout restart statefulset baton && deploy/rollout.sh
#
# Clients connect to baton-kafka.default.svc.cluster.local:9092 with SASL_SSL.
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
  # The bootstrap address for clients inside the cluster.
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
  # The Kafka brokers, through any node.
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
  # Baton's nodes, as group coordinators.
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
