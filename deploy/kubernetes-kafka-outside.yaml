# Exposes the Kafka port of kubernetes-kafka.yaml outside the cluster. Most cloud providers give a
# load balancer a public address, so this one selects only pods that require authentication.
#
# 1. kubectl apply -f deploy/kubernetes-kafka-outside.yaml
# 2. Point *.kafka.example.com and kafka.example.com at the service's external address.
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
