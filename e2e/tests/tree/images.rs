//! The Dockerfiles and the release workflow use one compiler. `e2e/release.d/dockerfiles.sh` compares the rest of their
//! builds.

use e2e::program::source_root;

#[test]
fn images_and_releases_are_built_with_the_workspaces_rust() {
    let rust = env!("CARGO_PKG_RUST_VERSION");
    let base_image = format!("\nFROM docker.io/library/rust:{rust}-slim-");
    let toolchain = format!("RUSTUP_TOOLCHAIN: \"{rust}\"");
    for (file, expected) in [
        ("node-agent/Dockerfile", &base_image),
        ("operator/Dockerfile", &base_image),
        (".github/workflows/release.yaml", &toolchain),
    ] {
        let text = std::fs::read_to_string(source_root().join(file)).unwrap();
        assert!(text.contains(expected), "{file} lacks `{expected}`");
    }
}
