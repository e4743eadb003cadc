# shellcheck shell=bash
# Sourced by the tests of a release, before they change their directory.
set -euo pipefail
shopt -s inherit_errexit

# isolate ARGUMENT...: restarts the script in namespaces that no packet leaves and that no process outlives, so a tool
# cannot reach a transparency log or a public registry. Afterwards `place` is an empty directory, and the current
# directory is the root of the sources.
isolate() {
    if (($$ != 1)); then
        [[ $(id -u) -eq 0 ]] || { echo "$0 needs root, to create namespaces" >&2; exit 1; }
        place=$(mktemp -d)
        trap 'rm -rf "$place"' EXIT
        place=$place setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@" </dev/null
        exit
    fi
    cd "$(dirname "${BASH_SOURCE[0]}")/../.."
    source packaging/lib/build.sh
    ip link set lo up
    # Credentials of the user who runs the tests stay out of them.
    export DOCKER_CONFIG=$place/docker XDG_RUNTIME_DIR=$place/run HELM_CONFIG_HOME=$place/helm HELM_CACHE_HOME=$place/helm
    mkdir "$XDG_RUNTIME_DIR"
    export CARGO_NET_OFFLINE=true COSIGN_PASSWORD=test
    trap 'echo "${BASH_SOURCE[0]}: line $LINENO failed: $BASH_COMMAND" >&2' ERR
    set -E
}

# check NAME ARGUMENT...: runs a function, and reports it like a test.
check() {
    "$@"
    echo "ok: $*"
}

# make_key NAME: writes $place/NAME.key and $place/NAME.pub.
make_key() {
    quietly cosign generate-key-pair --output-key-prefix "$place/$1"
}

# Runs a command whose output matters only if it fails.
quietly() {
    "$@" >"$place/log" 2>&1 || { cat "$place/log" >&2; return 1; }
}

# refused TEXT COMMAND...: the command must fail, and print the text.
refused() {
    local said
    if said=$("${@:2}" 2>&1); then
        fail "expected a failure with '$1', but this succeeded: ${*:2}"
    fi
    [[ $said == *"$1"* ]] || fail "expected a failure with '$1', got: $said"
}

# same ACTUAL EXPECTED
same() {
    [[ $1 == "$2" ]] || { printf 'expected: %s\n     got: %s\n' "$2" "$1" >&2; return 1; }
}

# wait_for WHAT COMMAND...: until the command succeeds.
wait_for() {
    local what=$1 deadline=$((SECONDS + 120))
    until "${@:2}" >"$place/log" 2>&1; do
        ((SECONDS < deadline)) || fail "timed out waiting for $what: $(<"$place/log")"
        # There is no event to wait for.
        sleep 0.1
    done
}

# copy_sources DIR: the files of the checkout, also uncommitted ones, without .git.
copy_sources() {
    mkdir "$1"
    git ls-files -z --cached --others --exclude-standard |
        tar --create --null --files-from - --ignore-failed-read | tar --extract --directory "$1"
}

# Changes into a new repository with one commit of the checkout's files, which a test may tag and modify.
enter_scratch_clone() {
    copy_sources "$place/clone"
    cd "$place/clone"
    export CARGO_TARGET_DIR=$place/target GIT_CONFIG_GLOBAL=/dev/null
    git init --quiet
    git config user.name test
    git config user.email test@example.invalid
    git add .
    git commit --quiet --message sources
}

# version_of RELEASE: the version of the release in a directory.
version_of() {
    basename "$1"/quorate-[0-9]*.tgz .tgz | sed 's/^quorate-//'
}

# image_part RELEASE BINARY ARCHITECTURE config|layer: prints that part of an image, as skopeo selects and verifies it.
image_part() {
    local copy
    copy=$(mktemp -d --tmpdir="$place")
    (cd "$1" && skopeo --insecure-policy --override-arch "$3" --tmpdir "$place" copy --quiet \
        "oci-archive:$(echo "$2"_*.oci.tar)" "dir:$copy")
    cat "$copy/$(jq --raw-output --arg part "$4" '{config, layer: .layers[0]}[$part].digest[7:]' "$copy/manifest.json")"
}
