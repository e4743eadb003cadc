//! The certificate of `adcs://`, and its keyprint.

use std::path::Path;
use std::sync::Arc;

use adc_core::state::OwnCertificate;
use adc_core::vault::Vault;
use net::front::Certificate;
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
        Self::load(cert_file.into(), key_file.into())
    }

    /// Like [`Tls::read`], for PEM texts that may be in memory instead of in files.
    ///
    /// # Errors
    /// As [`Tls::read`].
    pub fn load(chain: base::TextInput, key: base::TextInput) -> Result<Self, String> {
        Certificate::load_pinned(chain, key, &[ALPN]).map(Self)
    }

    /// Makes a self-signed certificate. It never expires, because a renewal would change the keyprint.
    pub(super) fn make(vault: &Vault) -> Result<OwnCertificate, rcgen::Error> {
        let key = rcgen::KeyPair::generate()?;
        let mut params = rcgen::CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "Quorate hub");
        Ok(OwnCertificate {
            certificate: params.self_signed(&key)?.pem(),
            key: vault.seal(OwnCertificate::SEALED_AS, &key.serialize_pem(), rand::random()),
        })
    }

    /// Loads a certificate that the hub has made; `None` if its key was encrypted by another vault.
    pub(super) fn open(own: &OwnCertificate, vault: &Vault) -> Option<Self> {
        let input = |text: &str| base::TextInput::Memory {
            name: "the hub's own certificate".to_owned(),
            text: text.into(),
        };
        let key = vault.open(OwnCertificate::SEALED_AS, &own.key).ok()?;
        Self::load(input(&own.certificate), input(&key)).ok()
    }

    /// The certificate's fingerprint as `SHA256/...`, the form that clients use in `?kp=` (ADC-EXT, KEYP).
    #[must_use]
    pub fn keyprint(&self) -> String {
        base::pem::keyprint(&self.0.own())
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
