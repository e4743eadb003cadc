//! ADCS for the test client. Like AirDC++, it accepts any certificate whose SHA-256 matches the key print (KEYP).

use std::sync::Arc;

use anyhow::{Context, ensure};
use data_encoding::BASE32_NOPAD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use sha2::{Digest, Sha256};

/// The key print of a certificate as it appears in a hub's URL: `SHA256/` and base32.
#[must_use]
pub fn key_print(certificate: &[u8]) -> String {
    format!("SHA256/{}", BASE32_NOPAD.encode(&Sha256::digest(certificate)))
}

/// A TLS client configuration that offers ALPN `adc` and accepts only the certificate with that key print, or any
/// certificate if none is given.
pub fn client_config(key_print: Option<&str>) -> anyhow::Result<Arc<ClientConfig>> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    if let Some(print) = key_print {
        ensure!(print.starts_with("SHA256/"), "{print} is not a key print");
    }
    let verifier = KeyPrintVerifier {
        key_print: key_print.map(str::to_owned),
        provider: Arc::clone(&provider),
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .context("choosing TLS versions")?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"adc".to_vec()];
    Ok(Arc::new(config))
}

#[derive(Debug)]
struct KeyPrintVerifier {
    key_print: Option<String>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for KeyPrintVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.key_print {
            Some(wanted) if *wanted != key_print(end_entity) => Err(Error::InvalidCertificate(
                CertificateError::ApplicationVerificationFailure,
            )),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            cert,
            dss,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            cert,
            dss,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
