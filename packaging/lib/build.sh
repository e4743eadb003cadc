# shellcheck shell=bash
# Compiles the static binaries. The release, the Debian package, the Dockerfiles and the tests all use this file.
source packaging/lib/version.sh

# Builds are kept outside the checkout, so that a fresh clone can reuse them.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate/target}

# The cargo package of each binary, and the reverse.
# shellcheck disable=SC2034 # The callers read it.
declare -gA package_of=([quorate-agent]=node-agent [quorate-operator]=operator [kubectl-quorate]=quorate-kubectl)
declare -gA binary_of=([node-agent]=quorate-agent [operator]=quorate-operator [quorate-kubectl]=kubectl-quorate)

# build_static PROFILE TARGET PACKAGE...: leaves the binaries in $CARGO_TARGET_DIR/TARGET/PROFILE. The packages of one
# call share one set of features of their dependencies, so a binary is smallest when it is built alone.
build_static() {
    local profile=$1 target=$2 packages=("${@:3}") flags=(-C target-feature=+crt-static) variables=()
    if [[ $profile == dist ]]; then
        # Panic messages then hold no path of the machine that built the binary.
        flags+=("--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo")
        # This saves half a megabyte. GNU ld supports it for arm64 only from 2.43 on.
        [[ $target != x86_64-* ]] || flags+=(-C "link-arg=-Wl,-z,pack-relative-relocs")
    fi
    if [[ $target != "$(host_target)" ]]; then
        local name=${target//-/_}
        variables=("CARGO_TARGET_${name^^}_LINKER=$(c_compiler "$target")" "CC_$name=$(c_compiler "$target")")
    fi
    # Only with `--target` does cargo build proc macros without these flags, which they cannot have. Cargo compares the
    # commit by value, whereas it compares the files in .git by their times, which differ between clones.
    env "${variables[@]}" QUORATE_COMMIT="$(source_commit)" CARGO_ENCODED_RUSTFLAGS="$(IFS=$'\x1f' && echo "${flags[*]}")" \
        cargo build --locked --profile "$profile" --target "$target" "${packages[@]/#/--package=}"
}

# build_programs PROFILE PACKAGE...: builds for this machine, and links the binaries into $CARGO_TARGET_DIR/PROFILE.
build_programs() {
    local profile=$1 host package
    # shellcheck disable=SC2034 # The Kubernetes tests put the binaries of this profile into their images.
    built_profile=$profile
    host=$(host_target)
    build_static "$profile" "$host" "${@:2}"
    mkdir -p "$CARGO_TARGET_DIR/$profile"
    for package in "${@:2}"; do
        ln -f "$CARGO_TARGET_DIR/$host/$profile/${binary_of[$package]}" "$CARGO_TARGET_DIR/$profile/"
    done
}

host_target() {
    rustc -vV | sed -n 's/^host: //p'
}

# target_of ARCHITECTURE: Rust's name for an architecture of Debian and OCI.
target_of() {
    case $1 in
        amd64) echo x86_64-unknown-linux-gnu ;;
        arm64) echo aarch64-unknown-linux-gnu ;;
        *) return 1 ;;
    esac
}

# architecture_of FILE: from the field e_machine of its ELF header. Fails for other files and architectures.
architecture_of() {
    case $(od -An -tx1 -N20 "$1" | tr -d ' \n') in
        7f454c46*3e00) echo amd64 ;;
        7f454c46*b700) echo arm64 ;;
        *) return 1 ;;
    esac
}

# is_static FILE: a dynamically linked binary names its loader.
is_static() {
    [[ $(readelf --program-headers "$1") != *INTERP* ]]
}

# c_compiler TARGET
c_compiler() {
    if [[ $1 == "$(host_target)" ]]; then
        echo cc
    else
        echo "${1/-unknown/}-gcc"
    fi
}

# emulator_of TARGET: prints the command that runs a foreign binary, or nothing if this machine needs none.
emulator_of() {
    local cpu=${1%%-*}
    if [[ $cpu != "$(uname -m)" ]]; then
        command -v "qemu-$cpu-static" || echo "qemu-$cpu"
    fi
}

step() {
    printf '=== %s\n' "$1" >&2
}

fail() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}

# require COMMAND WHERE: fails unless the command exists, and says where to get it.
require() {
    command -v "$1" >/dev/null || fail "$1 is missing: install $2"
}
