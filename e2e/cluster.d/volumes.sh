# Runs inside the cluster: disks for claims of the storage class `local`. A disk is a directory of the node that the
# scheduler has chosen, and stays on that node, as a real one would. With the storage class `sized` it can also be full: it
# has the size of the claim, in memory.
set -euo pipefail
cd /run/quorate
export KUBECONFIG=/run/quorate/admin.kubeconfig GOGC=400

# How often a write is tried, with a second in between: the API server's store may be electing a leader.
tries_max=30

claim_line='{.status.phase} {.metadata.namespace} {.metadata.name} {.metadata.uid} {.spec.resources.requests.storage} {.spec.storageClassName} {.spec.accessModes[0]} {.metadata.annotations.volume\.kubernetes\.io/selected-node}'

provide() {
    local phase=$1 namespace=$2 claim=$3 uid=$4 size=$5 class=${6:-} mode=${7:-} node=${8:-}
    local disk=disks/$node/$uid
    # A claim changes several times before it is bound. After a failure, it is tried again when it is next seen.
    [[ $phase == Pending && $class == @(local|sized) && $node && ! -e $disk.offered ]] || return 0
    mkdir -p "$disk" || return
    if [[ $class == sized ]] && ! mountpoint -q "$disk"; then
        mount -t tmpfs -o "size=$(numfmt --from=auto "$size")" "$claim" "$disk" || return
    fi
    chmod 777 "$disk" || return
    # Without the API server's schemas, which kubectl would fetch each time.
    write apply --server-side --validate=false -f - <<END || return
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk-$uid, annotations: {pv.kubernetes.io/provisioned-by: quorate.dev/local}}
spec:
  capacity: {storage: $size}
  accessModes: [$mode]
  storageClassName: $class
  persistentVolumeReclaimPolicy: Retain
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, namespace: $namespace, name: $claim, uid: $uid}
  local: {path: /run/quorate/$disk}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]
END
    touch "$disk.offered"
    echo "a disk on $node for $namespace/$claim"
}

take_back() {
    local phase=$1 volume=${2:-} deleted=${3:-}
    [[ $phase == Released && -z $deleted ]] || return 0
    write delete persistentvolume "$volume" --ignore-not-found --wait=false </dev/null || return
    umount /run/quorate/disks/*/"${volume#disk-}" 2>/dev/null || true
    rm -rf /run/quorate/disks/*/"${volume#disk-}"{,.offered}
    echo "$volume is gone"
}

# Runs kubectl with what comes on standard input, until it succeeds.
write() {
    local input tries
    input=$(cat)
    for ((tries = 0; tries < tries_max; tries++)); do
        kubectl "$@" <<<"$input" >/dev/null && return
        sleep 1
    done
    echo "gave up: kubectl $*"
    return 1
}

# follow KIND JSONPATH FUNCTION LEAST: calls the function with at least LEAST of these fields of each object, and again when the object changes.
# The watch brings the fields along, since each start of kubectl takes a tenth of a second of a processor.
# `set -e` does not hold in the function, which must return after each step that fails.
follow() {
    local fields
    # A watch ends by itself from time to time.
    while :; do
        while read -ra fields; do
            # A watch that the API server ends can leave an empty line, or a part of one.
            ((${#fields[@]} >= $4)) || continue
            "$3" "${fields[@]}" || echo "$3 failed: ${fields[*]}"
        done < <(kubectl get "$1" --all-namespaces --watch -o jsonpath="$2"'{"\n"}')
        sleep 1
    done
}

follow persistentvolumes '{.status.phase} {.metadata.name} {.metadata.deletionTimestamp}' take_back 2 &
follow persistentvolumeclaims "$claim_line" provide 5
