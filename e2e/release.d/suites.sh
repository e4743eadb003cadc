# shellcheck shell=bash
# Sourced by e2e/run: the tests of a release, and the tools that they need.

# A release for amd64 from the binaries of the other tests, and its package on a bare Debian.
short_release_tests() {
    section "release tools"
    install_release_tools
    local place=$CARGO_TARGET_DIR/test-release
    rm -rf "$place"
    section "release: refusals and version names"
    e2e/release.d/refusals.sh "$CARGO_TARGET_DIR/release"
    section "release: files, and the Dockerfiles"
    e2e/release.d/dockerfiles.sh "$CARGO_TARGET_DIR/release" "$place"
    e2e/release.d/files.sh "$place" amd64
    section "Debian package"
    e2e/package.d/test.sh "$place"/*.deb
}

# long_release_tests [AGENT]: the whole release. AGENT is the agent of the commit whose package is upgraded.
long_release_tests() {
    local earlier=${last_release:?} earlier_agent=${1:-} place=$CARGO_TARGET_DIR/test-release-long
    [[ -z $earlier_agent || -x $earlier_agent ]] || fail "$earlier_agent is not an agent's binary"
    section "release tools"
    install_release_tools
    install_cross_tools
    rm -rf "$place"
    section "release: build, push and verify"
    e2e/release.d/registry.sh "$place/files"
    e2e/release.d/files.sh "$place/files" amd64 arm64
    section "a group of amd64 and arm64 members"
    e2e/release.d/architectures.sh "$place/files"
    section "Debian package, and its upgrade from $earlier"
    unpack_commit "$earlier"
    # shellcheck disable=SC2154 # The functions of e2e/prepare.sh set these variables.
    if [[ -z $earlier_agent ]]; then
        build_commit "$earlier"
        earlier_agent=$commit_programs/quorate-agent
    fi
    local earlier_package
    # shellcheck disable=SC2154
    earlier_package=$(CARGO_TARGET_DIR=$place SOURCE_DATE_EPOCH=$(git show --no-patch --format=%ct "$earlier") \
        "$commit_sources/packaging/deb" "$earlier_agent")
    e2e/package.d/test.sh "$place"/files/*_amd64.deb "$earlier_package"
    section "cargo install --git"
    git clone --quiet --bare . "$place/clone.git"
    local head
    head=$(git --git-dir "$place/clone.git" rev-parse HEAD)
    # A debug build, since the tests above already cover the optimized one.
    # In a used target directory, cargo takes the build of any other commit for fresh.
    cargo install --quiet --locked --debug --git "file://$place/clone.git" --rev "$head" --root "$place/installed" \
        --target-dir "$place/install-target" node-agent
    e2e/release.d/cargo-install.sh "$place/installed/bin/quorate-agent" "$head"
}

install_release_tools() {
    local missing=() tools=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/usr/bin tool
    for tool in curl jq lintian skopeo; do
        command -v $tool >/dev/null || missing+=("$tool")
    done
    command -v ip >/dev/null || missing+=(iproute2)
    command -v readelf >/dev/null || missing+=(binutils)
    [[ -d /usr/share/ca-certificates/mozilla ]] || missing+=(ca-certificates)
    [[ -f /usr/lib/ipxe/undionly.kpxe ]] || missing+=(ipxe)
    ((${#missing[@]} == 0)) || install_packages "${missing[@]}"
    mkdir -p "$tools"
    export PATH=$PATH:$tools
    # Installing its package would start a registry that listens on every address.
    command -v docker-registry >/dev/null || unpack docker-registry ./usr/bin/docker-registry "$tools/docker-registry"
    install_go_tool cosign cosign 3.0.4 github.com/sigstore/cosign/v3/cmd/cosign
    install_go_tool helm kubernetes-helm 4.2.0 helm.sh/helm/v4/cmd/helm
    # The tests have no network, and `cargo metadata` reads the manifests of crates that no build has needed.
    cargo fetch --quiet --locked
}

install_cross_tools() {
    local missing=() target=aarch64-unknown-linux-gnu
    [[ $(uname -m) == x86_64 ]] || fail "this test needs an amd64 machine"
    command -v aarch64-linux-gnu-gcc >/dev/null || missing+=(gcc-aarch64-linux-gnu)
    [[ -f /usr/aarch64-linux-gnu/lib/libc.a ]] || missing+=(libc6-dev-arm64-cross)
    # Unlike qemu-user-static, this package does not register itself with the kernel.
    command -v "$(emulator_of $target)" >/dev/null || missing+=(qemu-user)
    ((${#missing[@]} == 0)) || install_packages "${missing[@]}"
    install_go_tool syft syft 1.44.0 github.com/anchore/syft/cmd/syft
    [[ -d $(rustc --print target-libdir --target $target) ]] || timeout 10m rustup target add $target ||
        fail "rustup cannot add Rust's standard library for arm64. docs/internals/releasing.md names Debian's packages"
}
