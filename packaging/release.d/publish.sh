# shellcheck shell=bash
# Sourced by packaging/release: signatures, and the push to a registry.
# shellcheck disable=SC2154 # packaging/release sets the variables.

# cosign_with_key COMMAND ARGUMENT...: signs with the key alone. By default cosign would also record each signature in
# Sigstore's public transparency log, which would publish a private release's existence.
cosign_with_key() {
    timeout --foreground 10m cosign "$1" --key "$key" --yes --use-signing-config=false --tlog-upload=false "${@:2}" \
        >"$work/cosign.log" 2>&1 || fail "cosign cannot sign with the key $key: $(<"$work/cosign.log")"
}

# sign_file FILE: writes FILE.sigstore.json.
sign_file() {
    cosign_with_key sign-blob --bundle "$1.sigstore.json" "$1"
    # cosign lets only the owner read it.
    chmod 644 "$1.sigstore.json"
}

# sign_pushed REPOSITORY@DIGEST: in the format that cosign 2 reads too, and with it older admission controllers.
sign_pushed() {
    cosign_with_key sign --recursive --new-bundle-format=false ${plain_http:+--allow-http-registry} "$1"
    echo "pushed and signed $1"
}

# The chart comes last: once it exists, its images do.
push() {
    local binary repository pushed
    step "push to $registry"
    for binary in quorate-agent quorate-operator; do
        repository=$registry/$(repository_of $binary)
        # skopeo would take a colon in the path for the start of a tag. It unpacks the archive below $work.
        (cd "$out" && skopeo --command-timeout 30m --tmpdir "$work" --insecure-policy copy --quiet --all \
            --preserve-digests --retry-times 3 ${plain_http:+--dest-tls-verify=false} \
            "oci-archive:${binary}_$version.oci.tar" "docker://$repository:$version")
        sign_pushed "$repository@${image_digest[$binary]}"
    done
    pushed=$(timeout 10m helm push ${plain_http:+--plain-http} "$out/quorate-$version.tgz" "oci://$registry/charts" 2>&1) ||
        fail "helm cannot push the chart: $pushed"
    [[ $pushed =~ Digest:\ (sha256:[0-9a-f]{64}) ]] || fail "helm names no digest of the pushed chart: $pushed"
    sign_pushed "$registry/charts/quorate@${BASH_REMATCH[1]}"
}
