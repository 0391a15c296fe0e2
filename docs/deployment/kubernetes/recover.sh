#!/bin/sh
# Recovers the ensemble in the namespace of kubectl's context, while its replicas are stopped.
#
#   sh recover.sh check BACKUP [--at TIME]     restores into a scratch folder, to try it
#   sh recover.sh restore BACKUP [--at TIME]   restores into a new volume for coord-0
#   sh recover.sh rescue POD                   founds a new ensemble from that pod's volume
#
# BACKUP is /backups/coord, on the volume `coord-backups`, or - for a file on standard input.
set -eu

stop() {
    echo "recover.sh: $*" >&2
    exit 1
}

of_statefulset() { kubectl get statefulset coord --output "jsonpath={$1}"; }

require_stopped() {
    count=$(of_statefulset .spec.replicas)
    pods=$(kubectl get pods --selector 'app in (coord, coord-backup)' --output name)
    [ "$count" = 0 ] && [ -z "$pods" ] ||
        stop "the ensemble is not stopped, so nothing was changed. Scale statefulset/coord, and" \
            "deployment/coord-backup if you have it, to 0, and wait until their pods are gone"
}

# Usage: require_no_claim_but [CLAIM]
require_no_claim_but() {
    claims=$(kubectl get pvc --output name)
    old=$(echo "$claims" | sed -n 's#.*/\(data-coord-[0-9][0-9]*\)$#\1#p' | grep -vx "${1:-none}" | xargs)
    [ -z "$old" ] ||
        stop "these claims still hold an old ensemble, so nothing was changed: $old. Their pods" \
            "could start first, and grant locks again. To give up their data: kubectl delete pvc $old"
}

# Usage: start_pod NUMBER DATA_VOLUME [BACKUP]
# The pod is a copy of a replica's, with its image and its configuration, but it serves nothing.
start_pod() {
    pod=coord-recovery-$1
    mounts='[]' volumes="{name: data, $2}"
    if [ "${3:--}" != - ]; then
        mounts='[{name: backups, mountPath: /backups}]'
        volumes="$volumes, {name: backups, persistentVolumeClaim: {claimName: coord-backups}}"
    fi
    spec=$(of_statefulset .spec.template.spec)
    patched=$(
        printf '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "%s"}, "spec": %s}' "$pod" "$spec" |
            kubectl patch --local --filename - --output json --patch "spec:
              terminationGracePeriodSeconds: 1
              volumes: [$volumes]
              containers:
                - name: coord
                  args: [sleep, '86400']
                  volumeMounts: $mounts
                  lifecycle: null
                  startupProbe: null
                  livenessProbe: null
                  readinessProbe: null"
    )
    printf %s "$patched" | kubectl create --filename -
    trap 'kubectl delete pod "$pod"' EXIT
    trap 'exit 1' HUP INT TERM
    kubectl wait "pod/$pod" --for condition=Ready --timeout 10m
}

check() {
    start_pod 0 'emptyDir: {}' "$1"
    # This lists the times that can be restored. A restore may get by without a damaged file.
    [ "$1" = - ] || kubectl exec "$pod" -- coord backup check "$1" || true
    said=$(kubectl exec --stdin "$pod" -- coord restore "$@" /tmp/coord.toml)
    echo "$said" | sed -n 's/^restored into [^:]*:/A restore would give:/p'
}

# The claim is new, so that its volume is made in the zone of the backups' volume.
restore() {
    require_no_claim_but
    spec=$(of_statefulset '.spec.volumeClaimTemplates[0].spec')
    printf '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": %s, "spec": %s}' \
        '{"name": "data-coord-0", "labels": {"app": "coord"}}' "$spec" | kubectl create --filename -
    start_pod 0 'persistentVolumeClaim: {claimName: data-coord-0}' "$1"
    kubectl exec --stdin "$pod" -- coord restore "$@" /tmp/coord.toml ||
        stop "the restore has failed. Do not start the replicas: they would found an empty" \
            "ensemble. Run \`kubectl delete pvc data-coord-0\`, and restore again"
}

rescue() {
    kubectl get pvc "data-$1" --output name >/dev/null
    require_no_claim_but "data-$1"
    start_pod "${1##*-}" "persistentVolumeClaim: {claimName: data-$1}"
    kubectl exec "$pod" -- coord rescue --yes /var/lib/coord/data
}

case "$#:${1-}" in
[2-9]:check | [2-9]:restore | 2:rescue) ;;
*)
    sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2
    exit 2
    ;;
esac
require_stopped
"$@"
[ "$1" = check ] || echo "Done. Start the pods by applying your manifests again."
