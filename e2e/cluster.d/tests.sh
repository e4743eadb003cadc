# Sourced by e2e/run: the tests on a real Kubernetes.

# What keeps the objects of the cluster that the tests start: quorate or etcd.
cluster_store=${QUORATE_STORE:-quorate}
chaos_seed=${QUORATE_SEED:-1}

# kubernetes_tests gate|full|short|long [FILTER]: `short` is `gate` and `full` together.
kubernetes_tests() {
    local which=$1 beside=() selected
    shift
    [[ $chaos_seed =~ ^[0-9]{1,9}$ ]] || fail "QUORATE_SEED must be a number of at most 9 digits, not '$chaos_seed'"
    case $which in
        gate) selected=$gate_kubernetes ;;
        full) selected="not ($gate_kubernetes) - ($long_kubernetes)" ;;
        short) selected="not ($long_kubernetes)" ;;
        long) selected=$long_kubernetes ;;
    esac
    make_images
    # No test of the gate needs these.
    [[ $which == gate ]] || { make_later_image; make_s3_image; }
    if [[ $which != gate && -z ${KUBECONFIG:-} ]]; then
        make_etcdctl_image
        install_release_tools
    fi
    if [[ $which == long && ($# -eq 0 || " $* " == *" upgrade"*) ]]; then
        make_released_images
    fi
    section "Kubernetes tests: build"
    install_nextest
    cargo test "${all_tests[@]}" --no-run --test kubernetes
    if [[ ${KUBECONFIG:-} ]]; then
        echo "the cluster of $KUBECONFIG must have these images: ${image_files[*]}"
        echo "the lab_* tests are left out: they need the cluster of e2e/cluster"
        selected="($selected) - $(named lab_)"
    else
        section "Kubernetes: up"
        use_cluster "$cluster_store"
        beside=(e2e/cluster shell)
        # Only on request for the long tests, of which one counts writes, and for a cluster that was started by hand,
        # which may have another store.
        if [[ $which != gate && $cluster_store == quorate && (${QUORATE_STORE:-} || $which != long && ${cluster_is_ours:-}) ]]; then
            begin_losses
        fi
        # `up` fails if the cluster runs on an etcd.
        e2e/cluster up --store quorate >/dev/null 2>&1 || selected="($selected) - $(named lab_archive::continuous::namespace)"
        if [[ ${api_server_began:-} ]] || ! e2e/cluster up --store quorate >/dev/null 2>&1; then
            echo "the test of one datastore failover is left out: it needs an undisturbed Quorate store"
            selected="($selected) - $(named lab_control_plane::datastore)"
        fi
    fi
    # No network from here on.
    section "Kubernetes tests"
    "${beside[@]}" cargo nextest run "${all_tests[@]}" --offline --test kubernetes --filterset "$selected" -- "$@"
    [[ -z ${api_server_began:-} ]] || end_losses
    if [[ ${cluster_is_ours:-} ]]; then
        section "Kubernetes: down"
        e2e/cluster down
    fi
}

# From now on, each leader of the cluster's store is killed after 20 to 40 s.
begin_losses() {
    # This fails if the cluster runs already on an etcd.
    e2e/cluster up --store quorate >/dev/null
    api_server_began=$(api_server_start_time)
    echo "the store's leader is killed at times drawn from QUORATE_SEED=$chaos_seed"
    start_job losses lose_leaders
}

lose_leaders() {
    RANDOM=$((10#$chaos_seed))
    while e2e/cluster lose-leader; do
        echo killed
        sleep $((20 + RANDOM % 21))
    done
}

# Fails unless there was a leader to kill each time, and the API server is still the same process.
end_losses() {
    if ! kill -0 "${job_pids[losses]}" 2>/dev/null; then
        await_job losses
        return 1
    fi
    echo "the store's leader was killed $(grep -c '^killed$' "${job_logs[losses]}") times"
    end_job losses
    [[ $(api_server_start_time) == "$api_server_began" ]] || { echo "the API server has restarted" >&2; return 1; }
    echo "the API server never restarted"
}

api_server_start_time() {
    e2e/cluster shell kubectl get --raw /metrics | grep '^process_start_time_seconds '
}

# use_cluster STORE: brings the cluster up, to end with this script however that ends. One that runs already is used, and left.
use_cluster() {
    local place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/kubernetes/cluster use
    mkdir -p "$place"
    # One run after the other.
    exec {use}>"$place/${QUORATE_CLUSTER:-e2e}.use"
    flock "$use"
    if ! e2e/cluster status >/dev/null 2>&1; then
        cluster_is_ours=1
        e2e/cluster up --owner $$ --store "$1" {use}>&-
    fi
    e2e/cluster load "${image_files[@]}" {use}>&-
}

# The images of the programs, as files, and their names for the tests. An image that the environment names is used as it is.
image_files=()
make_images() {
    section "images"
    local place=$CARGO_TARGET_DIR/images programs=$CARGO_TARGET_DIR/${built_profile:-release} applet links=() options=()
    # Debug binaries are linked dynamically, and their symbols would fill a third of each node's copy.
    [[ ${built_profile:-} != debug ]] || options=(--libraries --strip)
    for applet in sh sleep stat sha256sum cat ls nslookup; do
        links+=("busybox->/bin/$applet")
    done
    pack agent /bin/quorate-agent /usr/lib/ipxe/{undionly.kpxe=/usr/lib/ipxe/undionly.kpxe,snponly.efi=/usr/lib/ipxe/snponly.efi} \
        "${options[@]}" "$programs/quorate-agent=/bin/quorate-agent"
    pack operator /bin/quorate-operator "${options[@]}" "$programs/quorate-operator=/bin/quorate-operator"
    pack clients /bin/sleep "$(command -v busybox)=/bin/busybox" "${links[@]}" \
        --libraries "$(command -v curl)=/bin/curl" "$(command -v tftp)=/bin/tftp" "$(command -v atftp)=/bin/atftp"
}

# The release agent, which says that it has another version.
make_later_image() {
    local place=$CARGO_TARGET_DIR/images
    sed 's/0\.1\.0/0.1.9/g' "$CARGO_TARGET_DIR/${built_profile:-release}/quorate-agent" >"$place/later-agent"
    chmod +x "$place/later-agent"
    pack later_agent /bin/quorate-agent "$place/later-agent=/bin/quorate-agent"
}

make_s3_image() {
    local place=$CARGO_TARGET_DIR/images
    pack s3 /bin/versitygw "$(s3_server)=/bin/versitygw" "$(command -v busybox)=/bin/busybox" \
        "busybox->/bin/sh" "busybox->/bin/mkdir"
}

make_etcdctl_image() {
    local place=$CARGO_TARGET_DIR/images
    pack etcdctl /bin/sleep "$(e2e/etcd.d/build)/etcdctl=/bin/etcdctl" "$(command -v busybox)=/bin/busybox" \
        "busybox->/bin/sh" "busybox->/bin/sleep"
}

# Makes the images of the last release, and keeps its sources, which have its chart.
make_released_images() {
    section "images of $last_release"
    local place=$CARGO_TARGET_DIR/images program
    build_commit "$last_release"
    export QUORATE_RELEASED=$commit_sources
    for program in agent operator; do
        pack "released_$program" "/bin/quorate-$program" "$commit_programs/quorate-$program=/bin/quorate-$program"
    done
}

# Prints the path of a server that speaks S3. It is built once.
s3_server() {
    local version=v1.8.0 place
    place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/versitygw-$version
    if [[ ! -x $place/versitygw ]]; then
        GOBIN=$place CGO_ENABLED=0 go install -trimpath -gcflags=all=-dwarf=false -ldflags "-s -w" \
            "github.com/versity/versitygw/cmd/versitygw@$version" >&2
    fi
    echo "$place/versitygw"
}

install_s3_server() {
    PATH=$PATH:$(dirname "$(s3_server)")
}

# pack NAME ENTRYPOINT FILES...
pack() {
    local variable=QUORATE_IMAGE_${1^^} file=$place/$1.tar reference
    if [[ -z ${!variable:-} ]]; then
        reference=$(e2e/cluster.d/image.sh "docker.io/quorate/$1:{id}" "$file" "${@:2}")
        export "$variable=$reference"
        image_files+=("$file")
    fi
    echo "${!variable}"
}
