//! A server's TLS certificate, and the verification of client certificates.

mod algorithms;
mod clients;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::pem::{certificate_refused, certificates, private_key};
use base::{Reloadable, TextInput};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use clients::ClientVerifier;
pub use clients::{handshake_refusal, is_valid_for_any};

/// A certificate chain and its key, for TLS 1.2 and 1.3. While [`Certificate::follow`] runs, changed files are reloaded
/// for new connections; open connections are not affected. Invalid files are ignored. Clones share the certificate.
#[derive(Debug, Clone)]
pub struct Certificate {
    server: Reloadable<ServerTlsConfig>,
    /// The client CAs and their revocation lists reload by themselves, so that a broken server certificate delays no
    /// revocation.
    clients: Option<Reloadable<Arc<ClientVerifier>>>,
}

struct ServerTlsConfig {
    /// It asks for no client certificate.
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
        Self::open_for(None, cert_file, key_file, protocols)
    }

    /// Like [`Certificate::open`]. With `client_ca_file`, clients must present a certificate that one of the CAs in it
    /// signed (mTLS).
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn open_for(
        client_ca_file: Option<&Path>,
        cert_file: &Path,
        key_file: &Path,
        protocols: &[&str],
    ) -> Result<Self, String> {
        Self::load(
            client_ca_file.map(Into::into),
            cert_file.into(),
            key_file.into(),
            protocols,
        )
    }

    /// Like [`Certificate::open_for`] with client CAs. It refuses the certificates that a list in `crl_file` revokes.
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn open_with_revocations(
        (client_ca_file, crl_file): (&Path, &Path),
        cert_file: &Path,
        key_file: &Path,
        protocols: &[&str],
    ) -> Result<Self, String> {
        let clients = vec![client_ca_file.into(), crl_file.into()];
        Self::load_as(
            Trust::Validated,
            [cert_file.into(), key_file.into()],
            Some(clients),
            protocols,
        )
    }

    /// Like [`Certificate::open_for`], for PEM texts that may be in memory instead of in files.
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn load(
        client_cas: Option<TextInput>,
        chain: TextInput,
        key: TextInput,
        protocols: &[&str],
    ) -> Result<Self, String> {
        Self::load_as(
            Trust::Validated,
            [chain, key],
            client_cas.map(|cas| vec![cas]),
            protocols,
        )
    }

    /// Like [`Certificate::load`], for clients that only compare the certificate's fingerprint. It may then be of X.509
    /// version 1.
    ///
    /// # Errors
    /// As [`Certificate::open`].
    pub fn load_pinned(chain: TextInput, key: TextInput, protocols: &[&str]) -> Result<Self, String> {
        Self::load_as(Trust::Pinned, [chain, key], None, protocols)
    }

    /// `server` has the chain and the key. `clients` has the client CAs, and optionally their revocation lists.
    fn load_as(
        trust: Trust,
        server: [TextInput; 2],
        clients: Option<Vec<TextInput>>,
        protocols: &[&str],
    ) -> Result<Self, String> {
        let protocols: Vec<_> = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let parse = move |contents: &[Vec<u8>]| tls_config(trust, &contents[0], &contents[1], &protocols);
        let had_lists = AtomicBool::new(false);
        let verifier = move |contents: &[Vec<u8>]| {
            let verifier = ClientVerifier::new(&contents[0], contents.get(1).map(Vec::as_slice))?;
            if had_lists.fetch_or(verifier.has_lists(), Ordering::Relaxed) && !verifier.has_lists() {
                return Err("the revocation lists are gone, which admits revoked certificates: add a list, even an empty one".to_owned());
            }
            Ok(Arc::new(verifier))
        };
        Ok(Self {
            server: Reloadable::load("certificate", server.into(), parse)?,
            clients: clients
                .map(|files| Reloadable::load("client CAs", files, verifier))
                .transpose()?,
        })
    }

    /// Reloads the files when they change; see [`Reloadable::watch`]. `report` gets the alarms of the certificate and of the
    /// client CAs apart.
    pub fn follow<R: Fn(Option<&str>) + Clone + Send>(
        &self,
        report: R,
    ) -> impl Future<Output = ()> + Send + use<R> {
        let clients = self.clients.as_ref().map(|clients| clients.watch(report.clone()));
        join(self.server.watch(report), OptionFuture::from(clients)).map(drop)
    }

    /// The TLS configuration for a new connection.
    ///
    /// # Panics
    /// Never: the same provider has made the server's configuration.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        let server = self.server.read(|server| server.config.clone());
        let Some(clients) = &self.clients else {
            return server;
        };
        let mut config = ServerConfig::builder_with_provider(server.crypto_provider().clone())
            .with_safe_default_protocol_versions()
            .expect("the provider has these versions")
            .with_client_cert_verifier(clients.read(Arc::clone))
            .with_cert_resolver(server.cert_resolver.clone());
        // Disable session resumption: each connection must present its certificate, whose CA may no longer be trusted.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols.clone_from(&server.alpn_protocols);
        Arc::new(config)
    }

    /// The server's own certificate, without the rest of the chain.
    #[must_use]
    pub fn own(&self) -> CertificateDer<'static> {
        self.server.read(|server| server.own.clone())
    }

    /// A digest of the client certificates that the lists in force revoke; `None` without a list.
    #[must_use]
    pub fn revocations(&self) -> Option<u64> {
        self.clients
            .as_ref()?
            .read(|verifier| verifier.has_lists().then_some(verifier.digest))
    }

    /// Why the last reload failed, or which revocation list matches no CA.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.server.alarm().or_else(|| {
            let clients = self.clients.as_ref()?;
            clients
                .alarm()
                .or_else(|| clients.read(|verifier| verifier.doubt()))
        })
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
