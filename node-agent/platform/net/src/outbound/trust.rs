//! Verification of server certificates, with advice for the administrator when it fails.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use anyhow::{Context, anyhow};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// The certificates that a client trusts.
#[derive(Debug, Clone)]
pub struct Trust {
    roots: Arc<RootCertStore>,
    /// The certificates of the CA file. A server may present one of them as its own.
    listed: Arc<[CertificateDer<'static>]>,
    /// The setting that configures the CA file, for error messages.
    pub(crate) setting: &'static str,
}

impl Trust {
    /// Trusts the certificates of a PEM file, or without one the system's CAs. `setting` completes the sentence
    /// "put its CA into ...".
    pub fn new(ca_file: Option<&Path>, setting: &'static str) -> anyhow::Result<Self> {
        let (roots, listed) = match ca_file {
            Some(file) => read(file).map(|(roots, listed)| (Arc::new(roots), listed))?,
            None => (SYSTEM_ROOTS.clone(), Vec::new()),
        };
        Ok(Self {
            roots,
            listed: listed.into(),
            setting,
        })
    }

    pub(crate) fn tls(&self) -> anyhow::Result<ClientConfig> {
        let provider = rustls::crypto::ring::default_provider();
        let verifier = Verifier {
            trust: self.clone(),
            algorithms: provider.signature_verification_algorithms,
        };
        Ok(ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .context("choosing TLS versions")?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth())
    }
}

/// Reads CA certificates from a PEM file, which must hold at least one.
pub fn read_roots(file: &Path) -> anyhow::Result<RootCertStore> {
    Ok(read(file)?.0)
}

fn read(file: &Path) -> anyhow::Result<(RootCertStore, Vec<CertificateDer<'static>>)> {
    let text = base::read_text(file).with_context(|| format!("reading {}", file.display()))?;
    let certificates =
        base::pem::certificates(&text, "CA").map_err(|error| anyhow!("{}: {error}", file.display()))?;
    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        roots
            .add(certificate.clone())
            .with_context(|| format!("a certificate of {}", file.display()))?;
    }
    Ok((roots, certificates))
}

/// The CAs of the system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Certificates that cannot be read are left out.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// If `error` is a certificate failure, returns it with advice on how to fix it.
pub(crate) fn refusal(error: &(dyn Error + 'static), setting: &str) -> Option<anyhow::Error> {
    let mut cause = error;
    let reason = loop {
        if let Some(rustls::Error::InvalidCertificate(reason)) = cause.downcast_ref() {
            break reason;
        }
        // The `source` of an `io::Error` skips the error that it wraps.
        cause = match cause.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref()?,
            None => cause.source()?,
        };
    };
    Some(match reason {
        CertificateError::UnknownIssuer => anyhow!(
            "no trusted CA signed the server's certificate (UnknownIssuer): put its CA, or the certificate itself, into {setting}"
        ),
        CertificateError::NotValidForNameContext { .. } => {
            anyhow!("the server's certificate needs the host as a subjectAltName: {reason}")
        }
        reason => anyhow!("the server's certificate is invalid: {reason}"),
    })
}

/// A certificate verifier that applies rustls's checks, but also accepts a server certificate that is itself in the CA
/// file, as curl does. This is needed because `openssl req -x509` marks a self-signed certificate as a CA, and rustls
/// rejects a CA certificate from a server.
#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let (roots, algorithms) = (&self.trust.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms) {
            Err(rustls::Error::InvalidCertificate(reason)) if lacks_issuer(&reason) => {
                if !self.trust.listed.iter().any(|listed| **listed == **end_entity) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            verified => verified?,
        }
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a certificate failed only because it has no trusted issuer, or is a CA. webpki reports expiry before either
/// of these.
fn lacks_issuer(reason: &CertificateError) -> bool {
    match reason {
        CertificateError::UnknownIssuer => true,
        // rustls has no variant for this error, and does not export webpki's type.
        CertificateError::Other(other) => format!("{other:?}").contains("CaUsedAsEndEntity"),
        _ => false,
    }
}
