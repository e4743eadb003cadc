# Publishes a release for each version tag. docs/internals/releasing.md describes the secrets.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

concurrency: release-${{ github.ref }}

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # Holds the signing key, so that no other workflow can read it.
    environment: release
    permissions:
      contents: write
      packages: write
    env:
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false

      - uses: sigstore/cosign-installer@faadad0cce49287aee09b3a48701e75088a2c6ad # v4.0.0
        with:
          cosign-release: v3.0.4

      # The runner already has Helm, jq and rustup.
      - name: Install the toolchains
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user skopeo ipxe

      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: skopeo login --authfile ~/.docker/config.json --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"

      - name: Build, sign and push
        env:
          COSIGN_KEY: ${{ secrets.COSIGN_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
        run: |
          url=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          packaging/release --key env://COSIGN_KEY --out "$RUNNER_TEMP/release" --source-url "$url" \
            --download-url "$url/releases/download/$GITHUB_REF_NAME" "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"

      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          flags=()
          [[ $GITHUB_REF_NAME != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" --verify-tag "${flags[@]}" --title "Quorate ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)." \
            "$RUNNER_TEMP"/release/*
