# Scales the Deployment `billing` by the measured load of the group `billing`. Needs KEDA 2, and a
# group with the assignor load. Change both names, Baton's namespace (`default`) and per_member:
#   kubectl apply -f deploy/keda.yaml
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
spec:
  scaleTargetRef: {name: billing}
  # Never 0: a group without members has no load, so nothing would start it again.
  minReplicaCount: 1
  maxReplicaCount: 20
  # No `fallback`: while Baton answers 503, the number of replicas stays as it is.
  triggers:
    - type: metrics-api
      # With a target of 1 for each replica, the number of replicas is members_needed.
      metricType: AverageValue
      metadata:
        # KEDA runs in another namespace. per_member is in the group's unit, here 0.6 cores.
        url: http://baton.default.svc:7600/v1/groups/billing/load?per_member=0.6
        valueLocation: members_needed
        targetValue: "1"
