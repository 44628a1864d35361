# Publishes the Kafka port of kubernetes-kafka.yaml outside of the cluster. At most cloud providers a
# load balancer has a public address, so it selects only pods that require clients to log in. Your
# Kafka cluster must have SASL enabled, and Baton needs an account there (docs/kafka/gateway.md).
#
# 1. kubectl create secret generic baton-upstream --from-file=user=upstream-user
# 2. kubectl patch statefulset baton --patch-file deploy/kubernetes-kafka-login.yaml
#    deploy/rollout.sh
# 3. kubectl apply -f deploy/kubernetes-kafka-outside.yaml
# 4. Point *.kafka.example.com and kafka.example.com at the external address of the service.
#
# Clients connect to kafka.example.com:9092 with SASL_SSL.
apiVersion: v1
kind: Service
metadata:
  name: baton-kafka-outside
  labels: {app.kubernetes.io/name: baton}
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: baton, baton-kafka-login: required}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
