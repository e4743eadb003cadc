//! What the container images hold.

use e2e::program::source_root;

/// Where Debian keeps its CAs, and the first place where rustls looks for them.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Without CAs, a backup to Amazon S3 fails with `UnknownIssuer`.
#[test]
fn images_carry_ca_roots() {
    for file in ["node-agent/Dockerfile", "operator/Dockerfile"] {
        let text = std::fs::read_to_string(source_root().join(file)).unwrap();
        let (_, last_stage) = text.rsplit_once("\nFROM ").unwrap();
        let copy = format!("COPY --from=build {CA_BUNDLE} {CA_BUNDLE}");
        assert!(
            last_stage.lines().any(|line| line == copy),
            "{file} lacks `{copy}`"
        );
    }
}
