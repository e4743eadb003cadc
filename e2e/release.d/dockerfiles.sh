#!/usr/bin/env bash
# Promise: the Dockerfiles and packaging/release compile the same way and produce the same images. Usage:
#
#   e2e/release.d/dockerfiles.sh BINARIES OUT     also leaves a release for amd64 in OUT
#
# There is no Docker daemon, so the test runs each Dockerfile's build command itself, in a copy of the sources without
# .git. A wrapper around cargo records each `cargo build`, and supplies a binary from BINARIES instead of compiling.
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
supplied=$(realpath "$1") out=$(realpath --canonicalize-missing "$2")
isolate "$@"

main() {
    make_key release
    wrap_cargo
    CARGO_TARGET_DIR=$place/release quietly packaging/release --key "$place/release.key" --arch amd64 --allow-dirty \
        --out "$out" --no-push registry.example/team
    copy_sources "$place/context"
    check dockerfile_matches_the_release node-agent/Dockerfile quorate-agent
    check dockerfile_matches_the_release operator/Dockerfile quorate-operator
}

wrap_cargo() {
    mkdir "$place/bin"
    cat >"$place/bin/cargo" <<'END'
#!/usr/bin/env bash
set -eu
[[ $1 == build ]] || exec "$real_cargo" "$@"
mkdir -p "$CARGO_TARGET_DIR/x86_64-unknown-linux-gnu/dist"
cp "$supplied"/{quorate-agent,quorate-operator,kubectl-quorate} "$CARGO_TARGET_DIR/x86_64-unknown-linux-gnu/dist"
echo "$* flags=$CARGO_ENCODED_RUSTFLAGS commit=$QUORATE_COMMIT" >>"$CARGO_TARGET_DIR/builds"
END
    chmod +x "$place/bin/cargo"
    real_cargo=$(command -v cargo)
    export real_cargo supplied PATH=$place/bin:$PATH
}

# dockerfile_matches_the_release DOCKERFILE BINARY
dockerfile_matches_the_release() {
    local file=$1 binary=$2 root=$place/$2 config revision created
    config=$(image_part "$out" "$binary" amd64 config)
    revision=$(jq --raw-output '.config.Labels["org.opencontainers.image.revision"]' <<<"$config")
    created=$(jq '.created | fromdate' <<<"$config")

    # The build stage ends with these instructions, and the image takes nothing else from it.
    same "$(sed -n '/^COPY \. \.$/,/^$/p' "$file" | grep -v '^#' | sed 's/^RUN .* \/image$/RUN/')" \
        $'COPY . .\nARG QUORATE_COMMIT\nARG SOURCE_DATE_EPOCH\nRUN'
    same "$(last_stage "$file" | grep -Ev '^(ARG|LABEL|ENV|USER|ENTRYPOINT) ')" $'FROM scratch\nCOPY --from=build /image/ /'
    (cd "$place/context" && export CARGO_TARGET_DIR=$root.target QUORATE_COMMIT=$revision SOURCE_DATE_EPOCH=$created &&
        quietly sh -c "$(sed -n 's|^RUN \(.*\) /image$|\1|p' "$file") \"\$0\"" "$root")
    same "$(<"$root.target/builds")" "$(grep -F -- "--package=${package_of[$binary]} " "$place/release/builds")"

    mkdir "$root.released"
    image_part "$out" "$binary" amd64 layer | tar --extract --gzip --directory "$root.released"
    diff --recursive "$root" "$root.released"

    # Only a release knows its version and time.
    same "$(last_stage "$file" | grep -E '^(LABEL|ENV|USER|ENTRYPOINT) ' | sed "s/\$QUORATE_COMMIT/$revision/" | sort)" \
        "$(jq --raw-output '.config | "USER \(.User)", "ENTRYPOINT \(.Entrypoint | tojson)", "ENV \(.Env[])",
            (.Labels | to_entries[] | select(.key | test("(version|created)$") | not) | "LABEL \(.key)=\(.value | tojson)")
        ' <<<"$config" | sort)"
}

last_stage() {
    tac "$1" | sed '/^FROM /q' | tac
}

main
