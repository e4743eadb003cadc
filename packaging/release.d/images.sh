# shellcheck shell=bash
# Sourced by packaging/release and packaging/install: each image as an OCI image layout with one index for all architectures
# (https://github.com/opencontainers/image-spec/blob/v1.1.0/image-layout.md).
# shellcheck disable=SC2154 # Those scripts set the variables.

oci=application/vnd.oci.image
declare -A image_description=(
    [quorate-agent]="A member of a highly available TFTP server, key-value store or ADC hub"
    [quorate-operator]="The Kubernetes operator for Quorate's TFTP servers, key-value stores and ADC hubs"
)
# By binary: the digest of its image's index.
declare -A image_digest=()

# pack_image BINARY
pack_image() {
    local binary=$1 layout=$work/$1.oci architecture labels manifests index
    mkdir -p "$layout/blobs/sha256"
    labels=$(image_labels "$binary")
    manifests=$(for architecture in "${architectures[@]}"; do add_manifest "$architecture"; done)
    index=$(jq --slurp --compact-output --arg type "$oci.index.v1+json" --argjson labels "$labels" \
        '{schemaVersion: 2, mediaType: $type, manifests: ., annotations: $labels}' <<<"$manifests" |
        add_blob "$oci.index.v1+json")
    # shellcheck disable=SC2034 # The chart and the signatures name it.
    image_digest[$binary]=$(jq --raw-output .digest <<<"$index")
    jq --compact-output --arg tag "$version" \
        '{schemaVersion: 2, manifests: [. + {annotations: {"org.opencontainers.image.ref.name": $tag}}]}' \
        <<<"$index" >"$layout/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
    tar_of_directory "$layout" >"$work/files/${binary}_$version.oci.tar"
}

# add_manifest ARCHITECTURE: adds the image of `binary` for one architecture to `layout`, and prints its descriptor.
add_manifest() {
    local staged=$work/$1/$binary layer config
    fill_image "$staged/root" "$staged/$binary" "$staged/documents"
    tar_of_directory "$staged/root" >"$staged/layer.tar"
    layer=$(gzip -n <"$staged/layer.tar" | add_blob "$oci.layer.v1.tar+gzip")
    # The user and the entry point are those of the Dockerfiles.
    config=$(jq --null-input --compact-output --arg architecture "$1" --arg binary "$binary" \
        --argjson labels "$labels" --arg layer "sha256:$(sha256_of "$staged/layer.tar")" '
        $labels["org.opencontainers.image.created"] as $created | {
            created: $created, architecture: $architecture, os: "linux",
            config: {User: "65532:65532", Env: ["PATH=/bin"], Entrypoint: ["/bin/\($binary)"], Labels: $labels},
            rootfs: {type: "layers", diff_ids: [$layer]},
            history: [{created: $created, created_by: "packaging/release"}]
        }' | add_blob "$oci.config.v1+json")
    jq --null-input --compact-output --arg type "$oci.manifest.v1+json" --argjson config "$config" \
        --argjson layer "$layer" --argjson labels "$labels" \
        '{schemaVersion: 2, mediaType: $type, config: $config, layers: [$layer], annotations: $labels}' |
        add_blob "$oci.manifest.v1+json" |
        jq --compact-output --arg architecture "$1" '.platform = {architecture: $architecture, os: "linux"}'
}

# add_blob MEDIA-TYPE: adds standard input to `layout`, and prints its descriptor.
add_blob() {
    local file sum
    file=$(mktemp --tmpdir="$work")
    cat >"$file"
    sum=$(sha256_of "$file")
    install -m 644 "$file" "$layout/blobs/sha256/$sum"
    printf '{"mediaType":"%s","digest":"sha256:%s","size":%d}\n' "$1" "$sum" "$(stat --format %s "$file")"
}

# image_labels BINARY
image_labels() {
    jq --null-input --compact-output --arg title "$1" --arg description "${image_description[$1]}" \
        --arg version "$version" --arg revision "$commit" --arg source "$source_url" '{
            title: $title, description: $description, version: $version, revision: $revision, source: $source,
            licenses: "Apache-2.0", created: (env.SOURCE_DATE_EPOCH | tonumber | todate)
        } | with_entries(select(.value != "") | .key |= "org.opencontainers.image.\(.)")'
}

# repository_of BINARY: below the registry, as the chart's values name it.
repository_of() {
    echo "quorate/${1#quorate-}"
}

# check_registry_name REGISTRY: by the grammar of the OCI distribution specification. Container runtimes take a first
# part without a dot or a port for a user of Docker Hub.
check_registry_name() {
    local label='[a-z0-9]([a-z0-9-]*[a-z0-9])?' port=':[0-9]{1,5}' part='[a-z0-9]+((\.|__?|-+)[a-z0-9]+)*'
    [[ $1 =~ ^((localhost|$label(\.$label)+)($port)?|$label$port)(/$part)*$ ]] ||
        fail "'$1' is not a registry: expected HOST[:PORT][/PATH] in lower case, such as registry.example/team"
}
