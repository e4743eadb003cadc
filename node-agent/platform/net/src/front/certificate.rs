//! A server's TLS certificate, and the verification of client certificates.

mod algorithms;
mod clients;

use std::path::Path;
use std::sync::Arc;

use base::pem::{certificate_refused, certificates, private_key};
use base::{Reloadable, TextInput};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

pub use clients::{ClientCas, handshake_refusal, is_valid_for_any};

/// A certificate chain and its key, for TLS 1.2 and 1.3. While [`Certificate::follow`] runs, changed files are reloaded
/// for new connections; open connections are not affected. Invalid files are ignored. Clones share the certificate.
#[derive(Debug, Clone)]
pub struct Certificate {
    server: Reloadable<ServerTlsConfig>,
}

struct ServerTlsConfig {
    config: Arc<ServerConfig>,
    /// The first certificate of the chain: that of this server.
    own: CertificateDer<'static>,
}

/// How clients check a server's certificate.
#[derive(Clone, Copy)]
enum Trust {
    Validated,
    Pinned,
}

impl Certificate {
    /// Reads the PEM files. `protocols` are the ALPN protocols to offer, the preferred one first.
    ///
    /// # Errors
    /// When the files cannot be read, or the key does not match the certificate. The message names the files.
    pub fn open(cert_file: &Path, key_file: &Path, protocols: &[&str]) -> Result<Self, String> {
        Self::load(cert_file.into(), key_file.into(), protocols)
    }

    /// Like [`Certificate::open`], for PEM texts that may be in memory instead of in files.
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn load(chain: TextInput, key: TextInput, protocols: &[&str]) -> Result<Self, String> {
        Self::load_as(Trust::Validated, [chain, key], protocols)
    }

    /// Like [`Certificate::load`], for clients that only compare the certificate's fingerprint. It may then be of X.509
    /// version 1.
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn load_pinned(chain: TextInput, key: TextInput, protocols: &[&str]) -> Result<Self, String> {
        Self::load_as(Trust::Pinned, [chain, key], protocols)
    }

    /// `server` has the chain and the key.
    fn load_as(trust: Trust, server: [TextInput; 2], protocols: &[&str]) -> Result<Self, String> {
        let protocols: Vec<_> = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let parse = move |contents: &[Vec<u8>]| tls_config(trust, &contents[0], &contents[1], &protocols);
        Reloadable::load("certificate", server.into(), parse).map(|server| Self { server })
    }

    /// Reloads the files when they change; see [`Reloadable::watch`].
    pub fn follow<R: Fn(Option<&str>) + Send>(&self, report: R) -> impl Future<Output = ()> + Send + use<R> {
        self.server.watch(report)
    }

    /// The TLS configuration for a new connection. It asks for no client certificate.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        self.server.read(|server| server.config.clone())
    }

    /// The server's own certificate, without the rest of the chain.
    #[must_use]
    pub fn own(&self) -> CertificateDer<'static> {
        self.server.read(|server| server.own.clone())
    }

    /// Why the last reload failed.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.server.alarm()
    }
}

/// The common name of a certificate's subject (RFC 5280 §4.1.2.6), from its DER; none if it has none. If it has several,
/// the last one counts, as in Go and so in etcd.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    base::parse::x509::common_name(certificate)
}

fn certified_key(
    trust: Trust,
    chain: Vec<CertificateDer<'static>>,
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let key = provider.key_provider.load_private_key(private_key(key)?);
    let certified = CertifiedKey::new(chain, key.map_err(|error| certificate_refused(&error))?);
    match (certified.keys_match(), trust) {
        (Ok(()), _) => Ok(certified),
        // rustls parses only version 3. Every version holds the public key in the same encoding, so search for that.
        (Err(rustls::Error::InvalidCertificate(_)), Trust::Pinned) => {
            let holds = |public: &[u8]| {
                certified.cert[0]
                    .windows(public.len())
                    .any(|bytes| bytes == public)
            };
            if certified.key.public_key().is_some_and(|public| holds(&public)) {
                Ok(certified)
            } else {
                Err(certificate_refused(&rustls::InconsistentKeys::KeyMismatch.into()))
            }
        }
        (Err(error), _) => Err(certificate_refused(&error)),
    }
}

fn tls_config(
    trust: Trust,
    chain: &[u8],
    key: &[u8],
    protocols: &[Vec<u8>],
) -> Result<ServerTlsConfig, String> {
    let chain = certificates(chain, "certificate")?;
    let own = chain[0].clone();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let certified = certified_key(trust, chain, key, &provider)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = protocols.to_vec();
    Ok(ServerTlsConfig {
        config: Arc::new(config),
        own,
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn common_names_are_read_and_other_names_are_not() {
        let of = |names: &[(DnType, &str)]| {
            let mut made = CertificateParams::new(vec!["other.test".to_owned()]).unwrap();
            made.distinguished_name = rcgen::DistinguishedName::new();
            for (kind, name) in names {
                made.distinguished_name.push(kind.clone(), *name);
            }
            let made = made.self_signed(&KeyPair::generate().unwrap()).unwrap();
            common_name(made.der())
        };
        let organization = (DnType::OrganizationName, "system:masters");
        assert_eq!(
            of(&[
                organization.clone(),
                (DnType::CommonName, "kube-apiserver-\u{e4}")
            ])
            .as_deref(),
            Some("kube-apiserver-\u{e4}")
        );
        assert_eq!(of(&[organization]), None);
        assert_eq!(common_name(&CertificateDer::from(vec![0x30, 0x03, 1])), None);
    }
}
