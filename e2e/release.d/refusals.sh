#!/usr/bin/env bash
# Promise: packaging/release rejects bad input before it builds, and versions sort in the order of their commits. Usage:
#
#   e2e/release.d/refusals.sh BINARIES     a directory with the three binaries for amd64
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
binaries=$(realpath "$1")
isolate "$@"

main() {
    make_key release
    enter_scratch_clone
    commit_on 2030-01-01
    check bad_options_are_refused
    check missing_tools_and_bad_keys_are_refused
    check bad_binaries_are_refused
    check versions_sort_by_commit
    check dirty_or_mistagged_sources_are_refused
    [[ ! -e $CARGO_TARGET_DIR ]] || fail "a refused release has started to build"
}

release() {
    timeout 60 packaging/release --key "$place/release.key" --arch amd64 "$@"
}

commit_on() {
    GIT_COMMITTER_DATE="$1T00:00:00Z" git commit --quiet --allow-empty --message change
}

bad_options_are_refused() {
    refused "--key is missing" packaging/release
    refused "--out needs a value" release --out
    refused "there is no option --push" release --push
    refused "--arch takes amd64 and arm64, not 'riscv64'" release --arch riscv64
    refused "which --arch leaves out" release --binaries "arm64=$binaries"
    refused "is not empty" release --out packaging
    refused "is not an HTTP or HTTPS URL" release --download-url "downloads"
    local registry
    for registry in https://registry.example team Registry.example/Team 'registry.example/a|b' registry.example/; do
        refused "is not a registry" release --no-push "$registry"
    done
    refused "the registry does not respond" release --plain-http 127.0.0.1:5000
}

missing_tools_and_bad_keys_are_refused() {
    refused "does not exist" release --key absent.key
    refused "cosign cannot sign" release --key "$place/release.pub"
    COSIGN_PASSWORD=wrong refused "cosign cannot sign" release
    mkdir "$place/path"
    local tool
    for tool in bash timeout env dirname mktemp rm sed head date git realpath cargo dpkg-deb jq readelf helm; do
        ln -s "$(command -v $tool)" "$place/path"
    done
    PATH=$place/path refused "cosign is missing" release
}

bad_binaries_are_refused() {
    refused "but the checkout is version" release --binaries "amd64=$binaries"
    mkdir "$place/bad"
    refused "is missing or not executable" release --binaries "amd64=$place/bad"
    cp packaging/deb "$place/bad/quorate-agent"
    refused "is not a binary for amd64" release --binaries "amd64=$place/bad"
    cp /bin/true "$place/bad/quorate-agent"
    refused "is dynamically linked" release --binaries "amd64=$place/bad"
}

# shellcheck disable=SC2154 # `name_build` sets the variables.
versions_sort_by_commit() {
    # Packages from before the first release have Cargo's plain version.
    local previous=0.1.0 step
    for step in first second tag after-tag; do
        case $step in
            second) commit_on 2030-01-02 ;;
            tag) git tag "v$cargo_version" ;;
            after-tag) commit_on 2030-01-03 ;;
        esac
        unset SOURCE_DATE_EPOCH
        name_build
        dpkg --compare-versions "$debian_version" gt "$previous" || fail "$debian_version does not sort after $previous"
        previous=$debian_version
        if [[ $step == tag ]]; then
            same "$version" "$cargo_version"
            touch uncommitted
            name_build
            rm uncommitted
        fi
        [[ $version == "$cargo_version-dev.2030"*".g$(git rev-parse --short=12 HEAD)" ]]
    done
}

dirty_or_mistagged_sources_are_refused() {
    touch uncommitted
    refused "the checkout has uncommitted changes" release
    rm uncommitted
    git tag v99.0.0
    refused "the commit has the tag v99.0.0, but Cargo.toml has version" release
    sed -i 's/^appVersion: .*/appVersion: 99.0.0/' charts/quorate/Chart.yaml
    git commit --quiet --all --message change
    refused "appVersion in charts/quorate/Chart.yaml differs" release
}

main
