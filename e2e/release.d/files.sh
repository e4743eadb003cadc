#!/usr/bin/env bash
# Promise: a release's files are complete, agree with each other, and declare what the binaries contain. Usage:
#
#   e2e/release.d/files.sh RELEASE ARCHITECTURE...
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
release=$(realpath "$1") architectures=("${@:2}")
isolate "$@"

main() {
    version=$(version_of "$release")
    check checksums_cover_every_file
    local architecture binary
    for architecture in "${architectures[@]}"; do
        for binary in quorate-agent quorate-operator kubectl-quorate; do
            check archive_declares_its_contents $binary "$architecture"
        done
        for binary in quorate-agent quorate-operator; do
            check image_has_the_binary_and_public_cas $binary "$architecture"
        done
        check krew_manifest_names_the_archive "$architecture"
        check package_passes_lintian "$architecture"
    done
    check chart_pins_the_images_unless_a_tag_is_set
}

checksums_cover_every_file() {
    (cd "$release" && sha256sum --check --quiet --strict SHA256SUMS)
    same "$(cut -c 67- "$release/SHA256SUMS" | sort)" "$(find "$release" -type f ! -name 'SHA256SUMS*' -printf '%P\n' | sort)"
}

# archive_declares_its_contents BINARY ARCHITECTURE: also unpacks it into $place/ARCHITECTURE/BINARY.
archive_declares_its_contents() {
    local dir=$place/$2/$1 name=$release/$1_${version}_linux_$2 listed mentioned
    mkdir -p "$dir"
    tar --extract --file "$name.tar.gz" --directory "$dir"
    same "$(architecture_of "$dir/$1")" "$2"
    is_static "$dir/$1"
    cmp LICENSE "$dir/LICENSE"
    cmp "$name.cdx.json" "$dir/sbom.cdx.json"
    listed=$(jq --raw-output '.components[] | select(.purl // "" | startswith("pkg:cargo/")) | "\(.name)-\(.version)"' \
        "$name.cdx.json" | sort)
    # Panic messages name the source files of most crates: evidence of their presence that does not come from cargo.
    mentioned=$(LC_ALL=C grep --text --only-matching --perl-regexp '/registry/src/[\w.-]+/\K[\w.+-]+(?=/)' "$dir/$1" | sort -u)
    (($(wc -l <<<"$mentioned") > 30))
    same "$(comm -23 <(echo "$mentioned") <(echo "$listed"))" ""
    # Neither a proc macro nor a dependency of tests is in a binary.
    same "$(grep -E '^(serde_derive|expect-test)-' <<<"$listed" || true)" ""
    jq --exit-status '[.metadata.component, .components[] | ."bom-ref"] as $refs
        | ([.dependencies[] | .ref, .dependsOn[]] - $refs == []) and all(.components[]; .licenses)' "$name.cdx.json" >/dev/null
    same "$(comm -23 <(echo "$listed") <(sed -nE 's/^======== (\S+) (\S+) .*/\1-\2/p' "$dir/THIRD-PARTY-NOTICES" | sort))" ""
    local text
    for text in "Tokio Contributors" "LICENSE-BoringSSL" "Rust standard library" "GNU LESSER GENERAL PUBLIC LICENSE" \
        "GCC RUNTIME LIBRARY EXCEPTION"; do
        grep -qF "$text" "$dir/THIRD-PARTY-NOTICES" || fail "the notices of $1 lack '$text'"
    done
    echo "$1: $(wc -l <<<"$listed") crates in the SBOM, $(wc -l <<<"$mentioned") of them named in the binary"
}

# image_has_the_binary_and_public_cas BINARY ARCHITECTURE
image_has_the_binary_and_public_cas() {
    local root=$place/$2/$1.image
    mkdir "$root"
    image_part "$release" "$1" "$2" layer | tar --extract --gzip --directory "$root"
    cmp "$root/bin/$1" "$place/$2/$1/$1"
    same "$(image_part "$release" "$1" "$2" config | jq --raw-output '[.architecture, .config.User,
        .config.Labels["org.opencontainers.image.version"]] | join(" ")')" "$2 65532:65532 $version"
    # Without CAs, a backup to Amazon S3 fails with `UnknownIssuer`. With this machine's own, users would trust them too.
    local bundle=$root/etc/ssl/certs/ca-certificates.crt
    same "$(grep -c 'BEGIN CERTIFICATE' "$bundle")" "$(find /usr/share/ca-certificates/mozilla -name '*.crt' | wc -l)"
    quietly openssl verify -no-CApath -no-CAstore -CAfile "$bundle" /usr/share/ca-certificates/mozilla/Amazon_Root_CA_1.crt
    same "$(find "$root" -mindepth 1 ! -perm -o=r)" ""
    if [[ $1 == quorate-agent ]]; then
        cmp "$root/usr/lib/ipxe/snponly.efi" /usr/lib/ipxe/snponly.efi
        grep -qF "source package ipxe" "$root/usr/share/doc/$1/THIRD-PARTY-NOTICES"
    fi
}

krew_manifest_names_the_archive() {
    local archive=kubectl-quorate_${version}_linux_$1.tar.gz entry
    entry=$(grep -A 2 "arch: $1}" "$release/krew.yaml")
    [[ $entry == *"$archive\""*"sha256: \"$(sha256sum <"$release/$archive" | cut -c 1-64)\"" ]]
}

package_passes_lintian() {
    local package=$release/quorate-agent_${version}_$1.deb
    same "$(dpkg-deb --field "$package" Architecture)" "$1"
    dpkg-deb --fsys-tarfile "$package" | tar --extract --to-stdout ./usr/bin/quorate-agent |
        cmp - "$place/$1/quorate-agent/quorate-agent"
    lintian --allow-root --fail-on error "$package"
}

chart_pins_the_images_unless_a_tag_is_set() {
    local binary digest render=(helm template "$release/quorate-$version.tgz" --kube-version 1.33.0)
    for binary in agent operator; do
        digest=$(cd "$release" && skopeo inspect --raw "oci-archive:quorate-${binary}_$version.oci.tar" | sha256sum)
        [[ $(<"$release/install.yaml") == *"/quorate/$binary:$version@sha256:${digest:0:64}"$'\n'* ]]
        [[ $("${render[@]}" --set image.registry=mirror.example) == \
            *" mirror.example/quorate/$binary:$version@sha256:${digest:0:64}"$'\n'* ]]
        [[ $("${render[@]}" --set image.registry=mirror.example,$binary.image.tag=mine) == *"/quorate/$binary:mine"$'\n'* ]]
    done
}

main
