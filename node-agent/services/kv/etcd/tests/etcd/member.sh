# An etcd of one member on loopback, for scripts that set `programs` to the folder of etcd and etcdctl.
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=http://127.0.0.1:23790
work=$(mktemp -d)
member=
trap '[[ -z $member ]] || kill "$member"; rm -r "$work"' EXIT
cd "$work"

ctl() {
    "$programs/etcdctl" "$@"
}

# Starts the member with the folder `data`.
start() {
    "$programs/etcd" --data-dir data --listen-client-urls "$ETCDCTL_ENDPOINTS" --advertise-client-urls "$ETCDCTL_ENDPOINTS" \
        --listen-peer-urls http://127.0.0.1:23800 --initial-advertise-peer-urls http://127.0.0.1:23800 \
        --initial-cluster default=http://127.0.0.1:23800 2>log &
    member=$!
    for _ in {1..50}; do
        ctl endpoint health && return
        sleep 0.1
    done
    cat log
    return 1
}

# Restores a snapshot file into the folder `data`. Further arguments are options.
restore() {
    "$programs/etcdutl" snapshot restore "$@" --data-dir data --initial-cluster default=http://127.0.0.1:23800 \
        --initial-advertise-peer-urls http://127.0.0.1:23800
}

stop() {
    kill "$member"
    wait "$member" || true
    member=
}
