#!/bin/sh
# Lowers the number of pods without an outage: shrink.sh REPLICAS
#
# One pod at a time hands over its data, and then loses its volume claim and its place in the
# StatefulSet. It needs an admin token in $PEERAGE_TOKEN, and uses the current context and
# namespace of kubectl. After an interruption, run it again.
set -eu

fail() {
    echo "shrink.sh: $*" >&2
    exit 1
}

# Runs `peerage` in the pod that stays longest. The token goes through stdin, because the API
# server may log arguments.
peerage() {
    printf '%s\n' "$PEERAGE_TOKEN" | kubectl exec -i peerage-0 -- \
        sh -c 'read -r PEERAGE_TOKEN && export PEERAGE_TOKEN && exec peerage "$@"' sh "$@"
}

is_removed() {
    peerage cluster remove "$1" --dry-run 2>&1 | grep -q "no member is named $1;"
}

case ${1:-} in
    '' | *[!0-9]*) fail "usage: shrink.sh REPLICAS" ;;
esac
[ "$1" -ge 3 ] || fail "fewer than 3 pods cannot restart without an outage; nothing was changed"
[ -n "${PEERAGE_TOKEN:-}" ] || fail "set PEERAGE_TOKEN to an admin token; nothing was changed"

replicas=$(kubectl get statefulset peerage --output 'jsonpath={.spec.replicas}')
while [ "$replicas" -gt "$1" ]; do
    replicas=$((replicas - 1))
    pod=peerage-$replicas
    if ! is_removed "$pod"; then
        peerage cluster remove "$pod" --yes --output table
        peerage cluster wait
        is_removed "$pod" || fail "$pod is still a member, so it keeps its volume"
    fi
    # Kubernetes keeps the claim until its pod is gone.
    kubectl delete persistentvolumeclaim "data-$pod" --ignore-not-found --wait=false
    kubectl scale statefulset peerage --replicas "$replicas"
done
echo "The StatefulSet has $replicas pods. Put that number into your manifest too."
