# Use this file instead of keda.yaml if Baton requires TLS and API tokens. keda.yaml explains the
# fields. The file `token` contains an API token with the `read` role:
#   kubectl create secret generic baton-keda --from-literal=token="$(cat token)"
#   kubectl apply -f deploy/keda-token.yaml
# Baton's certificate must be valid for the host in the URL. KEDA's operator trusts a private CA if
# its certificate is mounted in /custom/ca.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: baton
spec:
  secretTargetRef:
    - {parameter: token, name: baton-keda, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
spec:
  scaleTargetRef: {name: billing}
  minReplicaCount: 1
  maxReplicaCount: 20
  triggers:
    - type: metrics-api
      metricType: AverageValue
      metadata:
        url: https://baton.default.svc:7600/v1/groups/billing/load?per_member=0.6
        valueLocation: members_needed
        targetValue: "1"
        authMode: bearer
      authenticationRef: {name: baton}
