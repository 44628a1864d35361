# Scales the Deployment `billing` by the measured load of the group `billing`. Requires KEDA 2 and
# the `load` assignor. Change both names, Baton's namespace (`default`) and per_member. The file
# `token` contains an API token with the `read` role:
#   kubectl create secret generic baton-keda --from-literal=token="$(cat token)"
#   kubectl apply -f deploy/keda.yaml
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
  # Never 0: a group without members has no load, so nothing would scale it up again.
  minReplicaCount: 1
  maxReplicaCount: 20
  # No `fallback`: while Baton returns 503, the replica count stays the same.
  triggers:
    - type: metrics-api
      # With a target of 1 per replica, the replica count equals members_needed.
      metricType: AverageValue
      metadata:
        # KEDA runs in another namespace. per_member is in the group's unit, here 0.6 cores.
        url: https://baton.default.svc:7600/v1/groups/billing/load?per_member=0.6
        valueLocation: members_needed
        targetValue: "1"
        authMode: bearer
      authenticationRef: {name: baton}
