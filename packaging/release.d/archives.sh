# shellcheck shell=bash
# Sourced by packaging/release: the downloads for machines and workstations.
# shellcheck disable=SC2154 # packaging/release sets the variables.

# tar_of ARGUMENT...: an archive whose bytes depend only on the files' names, modes and contents.
tar_of() {
    tar --create --format=ustar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "$@"
}

# tar_of_directory DIR: its entries, without a leading `./`.
tar_of_directory() {
    local entries
    mapfile -t entries < <(LC_ALL=C ls "$1")
    tar_of --directory "$1" "${entries[@]}"
}

# archive_name BINARY ARCHITECTURE: without an extension.
archive_name() {
    echo "$1_${version}_linux_$2"
}

# pack_archive BINARY ARCHITECTURE
pack_archive() {
    local staged=$work/$2/$1 name
    name=$(archive_name "$@")
    cp -r "$staged/documents" "$staged/archive"
    ln "$staged/$1" "$staged/archive"
    tar_of_directory "$staged/archive" | gzip -n >"$work/files/$name.tar.gz"
    cp "$staged/documents/sbom.cdx.json" "$work/files/$name.cdx.json"
}

# pack_deb ARCHITECTURE: the file's name has the release's version, because GitHub renames files with Debian's tilde.
pack_deb() {
    local package
    package=$(CARGO_TARGET_DIR=$work packaging/deb "$work/$1/quorate-agent/quorate-agent")
    mv "$package" "$work/files/quorate-agent_${version}_$1.deb"
}

# https://krew.sigs.k8s.io/docs/developer-guide/plugin-manifest/
write_krew_manifest() {
    local architecture archive
    {
        cat <<END
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: quorate
spec:
  version: v$version
  shortDescription: Inspect, diagnose and operate Quorate groups
  description: |
    Shows the leader and the members of Quorate's TFTP servers, key-value stores
    and chat hubs, diagnoses their problems, and backs them up or recovers them.
END
        [[ -z $source_url ]] || echo "  homepage: $(quoted "$source_url")"
        echo "  platforms:"
        for architecture in "${architectures[@]}"; do
            archive=$(archive_name kubectl-quorate "$architecture").tar.gz
            cat <<END
    - selector:
        matchLabels: {os: linux, arch: $architecture}
      uri: $(quoted "$download_url$archive")
      sha256: "$(sha256_of "$work/files/$archive")"
      bin: kubectl-quorate
END
        done
    } >"$work/files/krew.yaml"
}

# quoted TEXT: a JSON string, which is also a YAML string.
quoted() {
    jq --null-input --arg text "$1" '$text'
}

sha256_of() {
    sha256sum <"$1" | cut -d ' ' -f 1
}
