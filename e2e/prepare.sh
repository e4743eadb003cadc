# Sourced by e2e/run and bench/run in the root of the sources: how binaries are built, and missing programs installed.

source packaging/lib/build.sh
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-auto}

# The commit from which a rolling upgrade must work. The upgrade tests start from it.
last_release=6086a0ca

# unpack_commit COMMIT: sets `commit_sources` to a folder with the sources of an earlier commit.
unpack_commit() {
    commit_sources=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/commits/$1
    if [[ ! -d $commit_sources ]]; then
        git cat-file -e "$1^{commit}" || { echo "this needs the whole history: git fetch --unshallow" >&2; exit 1; }
        rm -rf "$commit_sources.new"
        mkdir -p "$commit_sources.new"
        git archive "$1" | tar -x -C "$commit_sources.new"
        mv "$commit_sources.new" "$commit_sources"
    fi
}

# build_commit COMMIT: builds the agent and the operator of an earlier commit. Sets `commit_sources` and `commit_programs` to
# their folders.
build_commit() {
    local host built=$CARGO_TARGET_DIR/$1
    unpack_commit "$1"
    host=$(host_target)
    # Little optimisation, since no benchmark uses them.
    (cd "$commit_sources" && RUSTFLAGS="-C target-feature=+crt-static" cargo build --locked --release --target "$host" \
        --target-dir "$built" -p node-agent -p operator --config 'profile.release.lto="off"' \
        --config profile.release.codegen-units=16 --config 'profile.release.package."*".opt-level=1')
    commit_programs=$built/$host/release
}

section_name=
section_started=0
# Where the time went, one line a section.
sections=

# Ends the running section with its time and starts the next one.
section() {
    end_section
    section_name=$1
    section_started=$SECONDS
    printf '\n=== %s\n' "$section_name"
}

end_section() {
    if [[ -n $section_name ]]; then
        printf '=== %s: %d s\n' "$section_name" $((SECONDS - section_started))
        sections+=$(printf '%6d s  %s' $((SECONDS - section_started)) "$section_name")$'\n'
        section_name=
    fi
}

# Installs the named Debian packages.
install_packages() {
    if ! command -v apt-get >/dev/null; then
        echo "missing: $*. This is no Debian: install what these packages hold, then start again." >&2
        exit 1
    fi
    local as_root=()
    if [[ $(id -u) -ne 0 ]]; then
        as_root=(sudo)
    fi
    echo "installing $*"
    export DEBIAN_FRONTEND=noninteractive
    # The lists of packages may be older than the mirror, or absent in a fresh container.
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# Installs the programs that the tests use, when one is missing.
install_programs() {
    local missing=()
    command -v cargo >/dev/null || { echo "cargo is missing: install Rust (https://rustup.rs)" >&2; exit 1; }
    cargo fmt --version >/dev/null 2>&1 && cargo clippy --version >/dev/null 2>&1 ||
        { echo "rustfmt or clippy is missing: run \`rustup component add rustfmt clippy\`" >&2; exit 1; }
    command -v cc >/dev/null || missing+=(gcc libc6-dev)
    command -v curl >/dev/null || missing+=(curl)
    command -v jq >/dev/null || missing+=(jq)
    command -v openssl >/dev/null || missing+=(openssl)
    command -v atftp >/dev/null || missing+=(atftp)
    # Another package has a program of the same name, which knows other options.
    tftp -V 2>/dev/null | grep -q '^tftp-hpa' || missing+=(tftp-hpa)
    busybox tftp --help >/dev/null 2>&1 || missing+=(busybox-static)
    # Two ADC clients, a terminal for one of them, and the hub that ours is compared with. None of them is a service that
    # runs after its installation: uhub's is switched off in /etc/default/uhub until somebody switches it on.
    command -v ncdc >/dev/null || missing+=(ncdc)
    command -v eiskaltdcpp-daemon >/dev/null || missing+=(eiskaltdcpp-daemon)
    command -v tmux >/dev/null || missing+=(tmux)
    command -v uhub >/dev/null || missing+=(uhub)
    # Reads uhub's database for `adc import`.
    command -v sqlite3 >/dev/null || missing+=(sqlite3)
    # Runs the health check for Argo CD.
    command -v lua5.1 >/dev/null || missing+=(lua5.1)
    # Archives of what releases stored.
    command -v xz >/dev/null || missing+=(xz-utils)
    # The browser for the status page, and a font for it.
    command -v chromium-headless-shell >/dev/null || missing+=(chromium-headless-shell fonts-dejavu-core)
    # Runs the sample playbook.
    command -v ansible-playbook >/dev/null || missing+=(ansible-core)
    # The reference for templates.
    /usr/bin/python3 -c 'import jinja2' 2>/dev/null || missing+=(python3-jinja2)
    # Installs the store's Python client.
    /usr/bin/python3 -c 'import setuptools, wheel, pip' 2>/dev/null || missing+=(python3-pip python3-setuptools python3-wheel)
    # What the unpacked Patroni and PostgreSQL need: libraries, none of which runs by itself.
    /usr/bin/python3 -c 'import dateutil, etcd, psutil, psycopg2, yaml' 2>/dev/null ||
        missing+=(python3-dateutil python3-etcd python3-psutil python3-psycopg2 python3-yaml)
    compgen -G '/usr/lib/*/libxml2.so.*' >/dev/null || missing+=(libxml2)
    # Machines that boot over the network, and what they boot.
    command -v ip >/dev/null || missing+=(iproute2)
    command -v nft >/dev/null || missing+=(nftables)
    command -v strace >/dev/null || missing+=(strace)
    compgen -G '/usr/lib/*/faketime' >/dev/null || missing+=(libfaketime)
    command -v ethtool >/dev/null || missing+=(ethtool)
    command -v qemu-system-x86_64 >/dev/null || missing+=(qemu-system-x86)
    command -v dnsmasq >/dev/null || missing+=(dnsmasq-base)
    command -v grub-mknetdir >/dev/null || missing+=(grub-common)
    [[ -d /usr/lib/grub/i386-pc ]] || missing+=(grub-pc-bin)
    [[ -d /usr/lib/grub/x86_64-efi ]] || missing+=(grub-efi-amd64-bin)
    [[ -f /usr/lib/PXELINUX/pxelinux.0 ]] || missing+=(pxelinux)
    [[ -f /usr/lib/syslinux/modules/bios/ldlinux.c32 ]] || missing+=(syslinux-common)
    [[ -f /usr/lib/ipxe/ipxe.efi ]] || missing+=(ipxe)
    [[ -f /usr/lib/ipxe/qemu/pxe-virtio.rom ]] || missing+=(ipxe-qemu)
    [[ -f /usr/share/OVMF/OVMF_CODE_4M.fd ]] || missing+=(ovmf)
    if ((${#missing[@]})); then
        install_packages "${missing[@]}"
    else
        echo "everything is there"
    fi
    install_files
}

# Makes files findable that are taken out of their packages: installing these would start a Prometheus and a PostgreSQL,
# and change what this machine boots.
install_files() {
    local tools=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools
    export PATH=$PATH:$tools/usr/bin
    mkdir -p "$tools/usr/bin"
    command -v promtool >/dev/null || unpack prometheus './usr/bin/promtool' "$tools/usr/bin/promtool"
    command -v prometheus >/dev/null || unpack prometheus './usr/bin/prometheus' "$tools/usr/bin/prometheus"
    # What the machines boot. It is no program, so `command` would not find it.
    [[ -f $tools/usr/bin/vmlinuz ]] || unpack linux-image-cloud-amd64 './boot/vmlinuz-*' "$tools/usr/bin/vmlinuz"
    [[ -d $tools/shim-signed ]] || unpack_whole "$tools/shim-signed" shim-signed grub-efi-amd64-signed
    [[ -d $tools/u-boot-qemu ]] || unpack_whole "$tools/u-boot-qemu" u-boot-qemu
    [[ -d $tools/patroni ]] || unpack_whole "$tools/patroni" patroni postgresql postgresql-client
}

# Unpacks Debian's network installer, which has 130 MB and which only a long test needs.
install_debian_installer() {
    local place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/installer
    [[ -d $place ]] || unpack_whole "$place" debian-installer-12-netboot-amd64
}

# install_cargo_tool CRATE VERSION: makes that version findable. Debian has no package of it; conda-forge's takes seconds,
# and building it takes minutes.
install_cargo_tool() {
    local place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/$1-$2
    export PATH=$place/bin:$PATH
    [[ -x $place/bin/$1 ]] && return
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$place" --channel conda-forge "$1=$2"
    else
        cargo install --quiet --locked --debug --root "$place" "$1@$2"
    fi
}

install_nextest() {
    install_cargo_tool cargo-nextest 0.9.132
    # It reads the manifests of crates that no build has needed, also where it has no network.
    cargo fetch --quiet --locked
}

# install_python_tool PACKAGE VERSION: makes that version findable. Debian's is missing, or too old.
install_python_tool() {
    local place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/$1-$2
    export PATH=$place/bin:$PATH
    [[ -x $place/bin/$1 ]] && return
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    python3 -m venv --clear "$place/environment"
    "$place/environment/bin/pip" install --quiet --disable-pip-version-check "$1==$2"
    mkdir -p "$place/bin"
    ln -sf "$place/environment/bin/$1" "$place/bin"
}

# install_go_tool COMMAND CONDA-PACKAGE VERSION GO-PACKAGE: makes that version of a tool that Debian lacks findable. The
# package of conda-forge takes seconds, and building it takes minutes.
install_go_tool() {
    local place=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools/$2-$3
    export PATH=$place/bin:$PATH
    [[ -x $place/bin/$1 ]] && return
    echo "installing $1 $3"
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$place" --channel conda-forge "$2=$3"
    else
        require go "Go or micromamba, either of which can install $1"
        GOBIN=$place/bin CGO_ENABLED=0 go install "$4@v$3"
    fi
}

# unpack PACKAGE FILE TARGET
unpack() {
    echo "unpacking $(basename "$3")"
    local place
    place=$(mktemp -d)
    download "$place" "$1"
    dpkg-deb --fsys-tarfile "$place"/*.deb | tar -x --to-stdout --wildcards "$2" >"$place/file"
    install "$place/file" "$3"
    rm -r "$place"
}

# unpack_whole FOLDER PACKAGE...: all their files into a new folder, which is there only once it is complete.
unpack_whole() {
    echo "unpacking ${*:2}"
    local place package
    place=$(mktemp -d)
    download "$place" "${@:2}"
    rm -rf "$1.new"
    for package in "$place"/*.deb; do
        dpkg-deb --extract "$package" "$1.new"
    done
    mv --no-target-directory "$1.new" "$1"
    rm -r "$place"
}

# download FOLDER PACKAGE...
download() {
    # apt downloads as a user of its own, who must be able to write here.
    chmod 777 "$1"
    (cd "$1" && { fetch "${@:2}" 2>/dev/null || { apt-get update -qq && fetch "${@:2}"; }; })
}

fetch() {
    local package packages=()
    for package in "$@"; do
        case $package in
            # These are empty, and depend on the package of the newest version.
            linux-image-cloud-* | postgresql | postgresql-client)
                package=$(apt-cache depends "$package" | sed -n 's/.*Depends: //p') ;;
        esac
        packages+=("$package")
    done
    apt-get download -qq "${packages[@]}"
}
