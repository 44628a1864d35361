#!/bin/sh
# Restarts the outdated pods of kubernetes.yaml, one at a time. Arguments go to kubectl, for example
# `--namespace NAME`. A changed ConfigMap does not make pods outdated: to restart all pods, run
# `kubectl rollout restart statefulset baton` first.
#
# Kubernetes' own rolling update deletes a pod even while another one is down, which loses the quorum.
# This script evicts the pods instead, so the disruption budget applies. You can safely interrupt it
# and run it again.
set -eu

get() { kubectl "$@" --output "jsonpath=$field"; }
of_set() { field=$1; shift; get "$@" get statefulset baton; }

until [ "$(of_set '{.status.observedGeneration}' "$@")" = "$(of_set '{.metadata.generation}' "$@")" ]
do sleep 1; done
namespace=$(of_set '{.metadata.namespace}' "$@")
revision=$(of_set '{.status.updateRevision}' "$@")
replicas=$(of_set '{.spec.replicas}' "$@")
selector=app.kubernetes.io/name=baton,controller-revision-hash

# Prints why each pod that is not ready is waiting.
explain() {
    field='{range .items[*]}{.metadata.name}|{.status.conditions[?(@.type=="Ready")].status}'
    field=$field'|{.status.containerStatuses[0].state.waiting.reason}'
    field=$field'|{.status.conditions[?(@.type=="PodScheduled")].message}{"\n"}{end}'
    get "$@" get pods --selector "$selector" | awk -F '|' '
        $2 == "True" { next }
        $4 != "" {
            print "  " $1 " cannot be scheduled: " $4
            if ($4 ~ /anti-affinity/)
                print "  Each pod needs its own machine. For a trial, see docs/operations/kubernetes.md."
            next
        }
        $3 == "" { print "  " $1 " is not ready: see `kubectl logs " $1 "`"; next }
        $3 == "CrashLoopBackOff" { print "  " $1 " keeps exiting: see `kubectl logs " $1 "`"; next }
        { print "  " $1 " is in " $3 ": see `kubectl describe pod " $1 "`" }
        END { if (NR == 0) print "  there are no pods: see `kubectl describe statefulset baton`" }'
}

told=
tell() { [ "$told" = "$1" ] || echo "$1"; told=$1; }

while :; do
    # One line per pod: its readiness, revision, name and deletion time.
    field='{range .items[*]}ready={.status.conditions[?(@.type=="Ready")].status}'
    field="$field {.metadata.labels.controller-revision-hash} {.metadata.name}"
    field="$field {.metadata.deletionTimestamp}{\"\\n\"}{end}"
    pods=$(get "$@" get pods --selector "$selector")
    ready=$(echo "$pods" | awk '$1 == "ready=True" && NF == 3' | wc -l)
    # A pod that is not ready goes first: restarting it costs nothing, and may repair it.
    next=$(echo "$pods" | awk -v new="$revision" 'NF == 3 && $2 != new { print $1, $3 }' |
        LC_ALL=C sort | head -n 1)
    pod=${next##* }
    if [ -z "$pod" ] && [ "$ready" -ge "$replicas" ]; then
        echo "all $replicas pods are up to date and ready"
        exit 0
    elif [ -z "$pod" ] || { [ "${next%% *}" = ready=True ] && [ "$ready" -lt "$replicas" ]; }; then
        tell "$(echo "waiting: $((ready)) of $replicas pods are ready"; explain "$@")"
    elif refusal=$(
        echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'"$pod"'"}}' |
            kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1
    ); then
        tell "restarting $pod"
    else
        tell "waiting to restart $pod: $refusal"
    fi
    sleep 1
done
