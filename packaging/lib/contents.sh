# shellcheck shell=bash
# What a binary contains: its SBOM and the licence notices. Needs jq, dpkg, and `name_build` of version.sh.
# shellcheck disable=SC2154 # `name_build` and build.sh set the variables.

# write_documents BINARY TARGET DIR: the documents that accompany a binary in archives, images and packages.
write_documents() {
    local binary=$1 target=$2 dir=$3 crates libraries
    crates=$(linked_crates "${package_of[$binary]}" "$target")
    libraries=$(linked_libraries "$target")
    mkdir -p "$dir"
    install -m 644 LICENSE "$dir"
    jq --arg binary "$binary" --arg version "$cargo_version" --arg commit "$commit" --arg target "$target" \
        --arg rust "$(rustc -V | cut -d ' ' -f 2)" --argjson libraries "$libraries" \
        --arg distribution "$(sed -n 's/^ID=//p' /etc/os-release)" \
        --from-file packaging/lib/sbom.jq <<<"$crates" >"$dir/sbom.cdx.json"
    {
        echo "$binary $cargo_version (commit $short_commit) contains the third-party software below."
        crate_notices "$crates"
        standard_library_notices "$target" "$dir"
        library_notices "$libraries"
    } >"$dir/THIRD-PARTY-NOTICES"
}

# linked_crates PACKAGE TARGET: a JSON array of the crates that are compiled into the package's binary, the package
# first. Build scripts, proc macros and the dependencies of tests are not.
linked_crates() {
    local tree checksums
    tree=$(cargo tree --quiet --locked --package "$1" --target "$2" --edges normal,no-proc-macro --prefix depth)
    checksums=$(awk -F '"' '/^name = / { name = $2 } /^version = / { version = $2 }
        /^checksum = / { print name "@" version, $2 }' Cargo.lock)
    cargo metadata --quiet --locked --format-version 1 --filter-platform "$2" |
        jq --rawfile tree <(echo "$tree") --rawfile checksums <(echo "$checksums") \
            --from-file packaging/lib/crates.jq
}

# linked_libraries TARGET: a JSON array of the Debian packages whose C libraries are statically linked.
linked_libraries() {
    {
        linked_library "$1" libc.a glibc LGPL-2.1-or-later
        linked_library "$1" libgcc_eh.a 'gcc-[0-9]+' "GPL-3.0-or-later WITH GCC-exception-3.1"
    } | jq --slurp .
}

# linked_library TARGET FILE SOURCE-PATTERN LICENSE
linked_library() {
    local package fields
    package=$(owner_of "$("$(c_compiler "$1")" "-print-file-name=$2")") ||
        fail "no Debian package owns $2 for $1, so its licence is unknown"
    # A package for cross-compiling names the library's real source in Built-Using.
    fields=$(dpkg-query --show --showformat '${Package} ${Version} ${Built-Using}, ${source:Package} (= ${source:Version})' "$package")
    [[ $fields =~ ^([^ ]+)\ ([^ ]+).*\ ($3)\ \(=\ ([^\)]+) ]] || fail "cannot tell the source of $package from '$fields'"
    jq --null-input --arg license "$4" \
        '$ARGS.positional as [$name, $version, $source, $sourceVersion] | {$name, $version, $source, $sourceVersion, $license}' \
        --args "${BASH_REMATCH[@]:1}"
}

owner_of() {
    dpkg-query --search "$(readlink -f "$1")" 2>/dev/null | sed 's/: .*//' | grep .
}

# crate_notices CRATES: every licence and notice file of each crate, also those of the C code that it bundles.
crate_notices() {
    local crate license authors dir file sum files
    local -A shown=()
    while IFS=$'\t' read -r crate license authors dir; do
        heading "$crate ($license)"
        files=$(cd "$dir" && find . -name '.?*' -prune -o -type f \
            \( -iname 'licen[sc]e*' -o -iname 'unlicense*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) \
            ! -name '*.rs' -exec sha256sum {} + | LC_ALL=C sort -k 2)
        if [[ -z $files ]]; then
            standard_notice "$crate" "$license" "$authors"
            continue
        fi
        while read -r sum file; do
            if [[ ${shown[$sum]:-} ]]; then
                printf -- '--- %s: the same text as %s\n' "${file#./}" "${shown[$sum]}"
            else
                shown[$sum]="${file#./} of $crate"
                printf -- '--- %s\n\n%s\n\n' "${file#./}" "$(<"$dir/$file")"
            fi
        done <<<"$files"
    done < <(jq --raw-output '.[] | select(.source) | ["\(.name) \(.version)", .license // "no licence named",
        (.authors | if . == [] then "its authors" else join(", ") end), .dir] | @tsv' <<<"$1")
}

# standard_notice CRATE LICENSE AUTHORS: for a crate that was published without its licence file.
standard_notice() {
    echo "Copyright (c) $3"
    case $2 in
        Apache-2.0 | "MIT OR Apache-2.0" | "Apache-2.0 OR MIT") echo "Used under Apache-2.0, like Quorate itself." ;;
        MIT) echo && cat packaging/lib/MIT.txt ;;
        *) fail "the crate $1 has no licence file: add the text of $2 to ${BASH_SOURCE[0]}" ;;
    esac
}

# standard_library_notices TARGET DIR: the notices come with rustup's compiler, or with Debian's package of the library.
standard_library_notices() {
    local notices package
    heading "The Rust standard library of $(rustc -V) (MIT OR Apache-2.0)"
    notices=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
    if [[ -f $notices ]]; then
        install -m 644 "$notices" "$2/THIRD-PARTY-NOTICES-rust.html"
        echo "See THIRD-PARTY-NOTICES-rust.html, which also covers the crates that the standard library uses."
    elif package=$(owner_of "$(rustc --print target-libdir --target "$1")"); then
        cat "/usr/share/doc/${package%:*}/copyright"
    else
        fail "the notices of the Rust standard library are missing: there is no $notices"
    fi
}

# library_notices LIBRARIES
library_notices() {
    local package source license
    while IFS=$'\t' read -r package source license; do
        heading "$package ($license)"
        echo "Statically linked and unmodified. Its source is the distribution's source package $source."
        echo "To link another version of it, build Quorate's source with packaging/release."
        echo && cat "/usr/share/doc/$package/copyright"
    done < <(jq --raw-output '.[] | [.name, "\(.source) \(.sourceVersion)", .license] | @tsv' <<<"$1")
    heading "The GNU Lesser General Public License, version 2.1"
    cat /usr/share/common-licenses/LGPL-2.1
}

heading() {
    printf '\n======== %s\n\n' "$1"
}

# Prints the chart's alert rules that apply outside Kubernetes.
machine_alerts() {
    sed '/^  # The Debian package has the groups above/,$d' charts/quorate/files/alerts.yaml
}

# fill_image ROOT FILE DOCUMENTS: lays out the file system of a binary's image.
fill_image() {
    local root=$1 file=$2 documents=$1/usr/share/doc/${2##*/} certificate
    mkdir -p "$root"/{bin,etc/ssl/certs} "$documents"
    install -m 755 "$file" "$root/bin"
    cp "$3"/* "$documents"
    # Only Mozilla's CAs. This machine's own bundle may also hold private ones, such as that of a company's proxy.
    find "$public_cas" -name '*.crt' -print0 | LC_ALL=C sort -z | while read -r -d '' certificate; do
        printf '%s\n' "$(<"$certificate")"
    done >"$root/etc/ssl/certs/ca-certificates.crt"
    {
        heading "The CA certificates of the package ca-certificates (MPL-2.0)"
        cat /usr/share/doc/ca-certificates/copyright
    } >>"$documents/THIRD-PARTY-NOTICES"
    [[ ${file##*/} != quorate-agent ]] || add_ipxe "$root" >>"$documents/THIRD-PARTY-NOTICES"
    chmod -R u=rwX,go=rX "$root"
}

public_cas=/usr/share/ca-certificates/mozilla

# The loaders that a group stores with its first `BootProfile`. Machines run them, so every architecture gets the same.
ipxe_loaders=(/usr/lib/ipxe/{undionly.kpxe,snponly.efi})

# add_ipxe ROOT: copies the loaders, and prints their notice.
add_ipxe() {
    install -D -m 644 -t "$1/usr/lib/ipxe" "${ipxe_loaders[@]}"
    heading "iPXE (GPL-2.0-or-later, in parts with additional permissions)"
    echo "/usr/lib/ipxe holds separate, unmodified programs, which are not linked with Quorate. Their source is the"
    echo "distribution's source package ipxe $(dpkg-query --show --showformat '${source:Version}' ipxe)."
    echo "If you pass this image on to others, offer them that source too."
    echo && cat /usr/share/doc/ipxe/copyright
    heading "The GNU General Public License, version 2"
    cat /usr/share/common-licenses/GPL-2
}

# Fails unless this machine has what the images take from it.
require_image_files() {
    [[ -d $public_cas ]] || fail "$public_cas is missing: install the package ca-certificates"
    [[ -f ${ipxe_loaders[0]} ]] || fail "${ipxe_loaders[0]} is missing: install the package ipxe"
}
