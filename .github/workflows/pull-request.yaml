# Tests each pull request. Pushes to main run too, because pull requests can read only that branch's caches.
name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

env:
  RUSTUP_TOOLCHAIN: "1.95"
  # A runner's disk is small, and it builds only once.
  CARGO_INCREMENTAL: "0"

jobs:
  # Unlike the gate, this job has neither root nor the stock clients.
  cargo-test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo test --workspace --locked

  # The simulation needs a build of its own, for which the gate has no time.
  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: e2e/run full simulation

  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The gate installs Debian's packages, and makes network namespaces, mounts and control groups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns=host
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/quorate/tools
            ~/.cache/quorate/kubernetes/v*
          key: tools-${{ hashFiles('e2e/**/go.sum', 'e2e/prepare.sh', 'e2e/cluster.d/programs.sh', 'e2e/etcd.d/build') }}
      - name: Install the toolchains
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
          apt-get update
          apt-get install --yes --no-install-recommends python3-pip
      - run: .ci/run
