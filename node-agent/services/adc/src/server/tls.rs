//! The certificate of `adcs://`, and its keyprint.

use std::path::Path;
use std::sync::Arc;

use data_encoding::BASE32_NOPAD;
use front::Certificate;
use replication::Health;
use rustls::ServerConfig;
use tracing::info;

/// The ALPN protocol id of ADC.
const ALPN: &str = "adc";
/// Name of the certificate in the member's health report.
pub(super) const CERTIFICATE: &str = "certificate";

/// The hub's TLS certificate. It is reloaded when its files change.
#[derive(Debug, Clone)]
pub struct Tls(Certificate);

impl Tls {
    /// Reads PEM files.
    ///
    /// # Errors
    /// A message, when the files cannot be read or the key does not match the certificate.
    pub fn read(cert_file: &Path, key_file: &Path) -> Result<Self, String> {
        Certificate::open(cert_file, key_file, &[ALPN]).map(Self)
    }

    /// Like [`Tls::read`], for PEM texts that may be in memory instead of in files.
    ///
    /// # Errors
    /// As [`Tls::read`].
    pub fn load(chain: base::TextInput, key: base::TextInput) -> Result<Self, String> {
        Certificate::load(None, chain, key, &[ALPN]).map(Self)
    }

    /// The certificate's fingerprint as `SHA256/...`, the form that clients use in `?kp=` (ADC-EXT, KEYP).
    #[must_use]
    pub fn keyprint(&self) -> String {
        let digest = ring::digest::digest(&ring::digest::SHA256, &self.0.own());
        format!("SHA256/{}", BASE32_NOPAD.encode(digest.as_ref()))
    }

    /// The settings for a new connection.
    pub(super) fn config(&self) -> Arc<ServerConfig> {
        self.0.config()
    }

    /// Reloads changed files for new connections, and reports unusable ones. Never returns.
    pub(super) async fn follow(&self, health: Health) {
        info!(keyprint = self.keyprint(), "serving this TLS certificate");
        let tls = self.clone();
        self.0
            .follow(move |alarm| match alarm {
                Some(alarm) => health.trouble(CERTIFICATE, alarm),
                None => {
                    info!(
                        keyprint = tls.keyprint(),
                        "reloaded the TLS certificate for new connections"
                    );
                    health.well(CERTIFICATE);
                }
            })
            .await;
    }
}
