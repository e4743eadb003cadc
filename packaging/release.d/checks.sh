# shellcheck shell=bash
# Sourced by packaging/release: rejects what would fail or mislead later, before the long build starts.
# shellcheck disable=SC2154 # packaging/release sets the variables.

check_everything() {
    check_options
    check_tools
    check_sources
    local architecture binary
    for architecture in "${architectures[@]}"; do
        check_toolchain "$architecture"
        for binary in "${binaries[@]}"; do
            [[ -z ${prebuilt[$architecture]:-} ]] || check_binary "${prebuilt[$architecture]}/$binary" "$architecture"
        done
    done
    check_key
    if pushes; then
        check_registry
    fi
}

check_options() {
    local architecture url seen=' '
    [[ $key ]] || fail "--key is missing. \`cosign generate-key-pair\` creates a key; see --help"
    for architecture in "${architectures[@]}"; do
        target_of "$architecture" >/dev/null || fail "--arch takes amd64 and arm64, not '$architecture'"
        [[ $seen != *" $architecture "* ]] || fail "--arch names $architecture twice"
        seen+="$architecture "
    done
    for architecture in "${!prebuilt[@]}"; do
        [[ $seen == *" $architecture "* ]] || fail "--binaries names $architecture, which --arch leaves out"
    done
    for url in "$download_url" "$source_url"; do
        [[ -z $url || $url =~ ^https?://[[:graph:]]+$ ]] || fail "'$url' is not an HTTP or HTTPS URL"
    done
    [[ -z $registry ]] || check_registry_name "$registry"
    [[ $registry || -z $no_push$plain_http ]] || fail "--no-push and --plain-http need a registry"
    if [[ $out ]]; then
        mkdir -p "$out" || fail "cannot create the directory $out"
        [[ -w $out ]] || fail "cannot write to the directory $out"
        [[ -z $(ls -A "$out") ]] || fail "$out is not empty"
    fi
}

check_tools() {
    local tool
    require cargo "Rust (https://rustup.rs)"
    require dpkg-deb "Debian or Ubuntu: the Debian package and the licence notices need dpkg"
    for tool in git jq; do
        require $tool "the package $tool"
    done
    require readelf "the package binutils"
    require helm "Helm 3.17 or newer (https://helm.sh)"
    require cosign "cosign 3 (https://github.com/sigstore/cosign)"
    if pushes; then
        require skopeo "the package skopeo"
        require curl "the package curl"
    fi
    require_image_files
}

check_sources() {
    local head tag field
    head=$(git --git-dir .git rev-parse --verify --quiet HEAD 2>/dev/null) || fail "a release needs a git checkout"
    [[ $commit == "$head" ]] || fail "QUORATE_COMMIT is $commit, but the checkout is at $head"
    [[ $allow_dirty ]] || ! is_dirty ||
        fail "the checkout has uncommitted changes: commit them, or pass --allow-dirty for a snapshot"
    while read -r tag; do
        [[ $tag == "v$cargo_version" ]] || fail "the commit has the tag $tag, but Cargo.toml has version $cargo_version"
    done < <(git tag --points-at HEAD 'v[0-9]*')
    for field in version appVersion; do
        grep -qxF "$field: $cargo_version" charts/quorate/Chart.yaml ||
            fail "$field in charts/quorate/Chart.yaml differs from Cargo.toml's version $cargo_version"
    done
}

# check_toolchain ARCHITECTURE: prebuilt binaries need the C compiler too, because the notices name its libraries.
check_toolchain() {
    local target compiler emulator
    target=$(target_of "$1")
    compiler=$(c_compiler "$target")
    if [[ $compiler == cc ]]; then
        require cc "the packages gcc and libc6-dev"
    else
        local prefix=${compiler%-gcc}
        require "$compiler" "the packages gcc-${prefix//_/-} and libc6-dev-$1-cross"
    fi
    linked_libraries "$target" >/dev/null
    emulator=$(emulator_of "$target")
    [[ -z $emulator ]] || require "$emulator" "the package qemu-user, which runs the $1 binaries"
    [[ ${prebuilt[$1]:-} || -d $(rustc --print target-libdir --target "$target") ]] ||
        fail "Rust's standard library for $1 is missing: run \`rustup target add $target\`." \
            "With Debian's rustc-web, install libstd-rust-web-dev:$1"
}

# check_binary FILE ARCHITECTURE
check_binary() {
    local file=$1 architecture=$2 emulator said
    [[ -f $file && -x $file ]] || fail "$file is missing or not executable"
    [[ $(architecture_of "$file") == "$architecture" ]] || fail "$file is not a binary for $architecture"
    is_static "$file" || fail "$file is dynamically linked, so it would not start in an image"
    emulator=$(emulator_of "$(target_of "$architecture")")
    said=$(timeout 60 ${emulator:+"$emulator"} "$file" --version) || fail "$file --version failed"
    local expected="${file##*/} $cargo_version (commit "
    [[ $allow_dirty && -z $is_tagged ]] || expected+="$short_commit)"
    [[ $said == "$expected"* ]] ||
        fail "$file says '$said', but the checkout is version $cargo_version at commit $short_commit"
}

check_key() {
    [[ $key != /* || -f $key ]] || fail "the key $key does not exist"
    echo test >"$work/key-test"
    sign_file "$work/key-test"
}

check_registry() {
    local host=${registry%%/*} scheme=https status
    [[ -z $plain_http ]] || scheme=http
    # Docker Hub serves its API under another name.
    local url=$scheme://${host/#docker.io/registry-1.docker.io}/v2/
    status=$(curl --silent --show-error --max-time 20 --output /dev/null --write-out '%{http_code}' "$url") ||
        fail "the registry does not respond at $url"
    case $status in
        200) ;;
        401) skopeo login --get-login "$host" >/dev/null 2>&1 ||
            fail "$host needs credentials: run \`skopeo login --authfile ~/.docker/config.json $host\`" ;;
        *) fail "$url responds with status $status, so it is no registry" ;;
    esac
    # The chart is pushed last, so a release that failed halfway can be repeated.
    if [[ $is_tagged ]] && skopeo --command-timeout 1m inspect --raw ${plain_http:+--tls-verify=false} \
        "docker://$registry/charts/quorate:$version" >/dev/null 2>&1; then
        fail "$registry has version $version already, and a published version must not change"
    fi
}
