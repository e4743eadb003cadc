# shellcheck shell=bash
# Sourced by .ci/run and e2e/run in the root of the sources: the test suites that both run.
source e2e/prepare.sh
source e2e/background.sh
source e2e/builds.sh
source e2e/selection.sh
source e2e/cluster.d/tests.sh
source e2e/release.d/suites.sh
# Errors name their causes. A backtrace for each would bury them, and would slow every poll that fails.
export RUST_LIB_BACKTRACE=0

# Call this before the first suite.
begin_run() {
    take_builds
    trap 'end_jobs; leave_builds' EXIT
    trap 'printf "\nFAILED in: %s\n" "${section_name:-the start}" >&2' ERR
    set -E
}

# report_run COMMAND: prints the time of each section.
report_run() {
    end_section
    printf '\n%s passed in %d s:\n%s' "$1" "$SECONDS" "$sections"
}

programs() {
    section "test dependencies"
    install_programs
}

build() {
    section "release build"
    build_programs release node-agent operator quorate-kubectl
}

# Adds little to what `cargo test --workspace` has built, whereas a release build generates all code again.
debug_build() {
    section "debug build"
    cargo build "${all_tests[@]}" --bin={quorate-agent,quorate-operator,kubectl-quorate} --test={members,tools,virtual_ip,kubernetes}
}

# Tests and images use the release build unless this is called.
use_debug_build() {
    local place=$CARGO_TARGET_DIR/debug
    built_profile=debug
    export QUORATE_AGENT=$place/quorate-agent QUORATE_OPERATOR=$place/quorate-operator QUORATE_KUBECTL=$place/kubectl-quorate
    echo "the tests run the debug binaries in $place"
}

formatting() {
    section "format"
    cargo fmt --all -- --check
}

other_lints() {
    section "dependencies"
    install_cargo_tool cargo-deny 0.19.0
    cargo deny --locked check --hide-inclusion-graph bans licenses sources
    section "shell scripts"
    command -v shellcheck >/dev/null || install_packages shellcheck
    shellcheck --external-sources .ci/run bench/run packaging/deb e2e/bench/run e2e/etcd.d/newest/run e2e/clients.d/install \
        e2e/{selection.sh,suites.sh} packaging/{release,image-root,install} packaging/{lib,release.d}/*.sh e2e/release.d/*.sh
    section "Go"
    e2e/etcd.d/newest/run vet
    CGO_ENABLED=0 go -C clients/go vet -trimpath ./...
    CGO_ENABLED=0 go -C e2e/clients.d/go vet -trimpath ./...
    section "Python"
    install_python_tool ruff 0.17.9
    install_python_tool mypy 2.5.0
    ruff check --no-cache --config clients/python/pyproject.toml clients/python e2e/clients.d
    mypy --cache-dir /dev/null --config-file clients/python/pyproject.toml clients/python/src
    section "GitHub workflows"
    install_go_tool actionlint actionlint 1.7.12 github.com/rhysd/actionlint/cmd/actionlint
    actionlint .github/workflows/*
}

rust_lints() {
    section "lints"
    cargo clippy "${all_tests[@]}" --all-targets -- -D warnings
    section "documentation"
    # Rustdoc reuses the crates that clippy has just checked: `cargo clippy` sets the same two variables, and `--examples`
    # adds the features of the dev-dependencies. If either differs, cargo only takes minutes longer.
    # `simulation` is empty in this build, and its library and its binary would write the same page.
    RUSTC_WORKSPACE_WRAPPER=$(rustc --print sysroot)/bin/clippy-driver CLIPPY_ARGS=$(printf '%s__CLIPPY_HACKERY__' -D warnings) \
        RUSTDOCFLAGS="-D warnings" cargo doc "${all_tests[@]}" --exclude simulation --lib --bins --examples --no-deps --quiet
}

# end_to_end FILTERSET [FILTER]
end_to_end() {
    prepare_end_to_end
    run_end_to_end "$@"
}

prepare_end_to_end() {
    section "etcd and its clients"
    e2e/etcd.d/build
    section "end-to-end tests: build"
    install_nextest
    test_binaries=$(cargo nextest list "${all_tests[@]}" --test={members,tools,virtual_ip} --list-type binaries-only --message-format json)
}

# run_end_to_end FILTERSET [FILTER]: builds nothing.
run_end_to_end() {
    section "end-to-end tests"
    cargo nextest run --binaries-metadata <(echo "$test_binaries") --filterset "$1" -- "${@:2}"
}
