#!/usr/bin/env bash
# Promise: one command builds the whole release and pushes it to a registry that requires a login, and what users
# download from there verifies. Usage:
#
#   e2e/release.d/registry.sh OUT     leaves the release in OUT
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
out=$(realpath --canonicalize-missing "$1")
isolate "$@"

host=127.0.0.1:5000
registry=$host/team

main() {
    make_key release
    make_key other
    start_registry
    release=(packaging/release --key "$place/release.key" --allow-dirty --plain-http --source-url https://git.example/quorate
        --download-url https://git.example/quorate/download)
    refused "$host needs credentials" "${release[@]}" $registry
    quietly skopeo login --tls-verify=false --authfile "$DOCKER_CONFIG/config.json" --username user --password secret $host
    "${release[@]}" --out "$out" $registry
    version=$(version_of "$out")
    (cd "$out" && du --apparent-size --block-size K -- *)
    check only_the_release_key_verifies
    check registry_has_both_architectures
    check syft_reads_the_sboms
    check second_run_gives_the_same_files
    check published_version_is_not_replaced
}

start_registry() {
    # shellcheck disable=SC2016 # This is a salt for bcrypt, the only hash that the registry accepts.
    perl -e 'print "user:", crypt("secret", q($2b$04$abcdefghijklmnopqrstuu)), "\n"' >"$place/users"
    cat >"$place/registry.yaml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: $place/registry}}
http: {addr: "$host"}
auth: {htpasswd: {realm: test, path: $place/users}}
END
    docker-registry serve "$place/registry.yaml" >"$place/registry.log" 2>&1 &
    wait_for "the registry" curl --silent --max-time 5 "http://$host/v2/"
}

only_the_release_key_verifies() {
    local repository verify=(cosign verify --insecure-ignore-tlog --allow-http-registry)
    for repository in quorate/agent quorate/operator charts/quorate; do
        quietly "${verify[@]}" --key "$place/release.pub" "$registry/$repository:$version"
        refused "no matching signatures" "${verify[@]}" --key "$place/other.pub" "$registry/$repository:$version"
    done
    verify=(cosign verify-blob --insecure-ignore-tlog --bundle "$out/SHA256SUMS.sigstore.json")
    quietly "${verify[@]}" --key "$place/release.pub" "$out/SHA256SUMS"
    refused "signature" "${verify[@]}" --key "$place/other.pub" "$out/SHA256SUMS"
}

registry_has_both_architectures() {
    local name index
    for name in agent operator; do
        index=$(skopeo inspect --raw --tls-verify=false "docker://$registry/quorate/$name:$version")
        same "$(jq --raw-output '[.mediaType, .manifests[].platform.architecture] | join(" ")' <<<"$index")" \
            "application/vnd.oci.image.index.v1+json amd64 arm64"
        same "$index" "$(cd "$out" && skopeo inspect --raw "oci-archive:quorate-${name}_$version.oci.tar")"
    done
}

syft_reads_the_sboms() {
    local sbom
    for sbom in "$out"/*.cdx.json; do
        same "$(SYFT_CHECK_FOR_APP_UPDATE=false syft convert --quiet "$sbom" --output purls | grep -c '^pkg:cargo/')" \
            "$(grep -c '"pkg:cargo/' "$sbom")"
    done
}

second_run_gives_the_same_files() {
    quietly "${release[@]}" --out "$place/again" --no-push $registry
    diff "$out/SHA256SUMS" "$place/again/SHA256SUMS"
}

published_version_is_not_replaced() {
    local tagged
    tagged=$(sed -n 's/^version: //p' charts/quorate/Chart.yaml)
    quietly skopeo --insecure-policy copy --src-tls-verify=false --dest-tls-verify=false \
        "docker://$registry/charts/quorate:$version" "docker://$registry/charts/quorate:$tagged"
    enter_scratch_clone
    git tag "v$tagged"
    refused "has version $tagged already" timeout 60 "${release[@]}" $registry
}

main
