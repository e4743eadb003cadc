//! The one check of a peer's identity.
//!
//! A certificate identifies a peer if a trusted CA has issued it for the group's name, for both servers and clients. The
//! CA alone is not enough, because it may also sign for other programs. The check applies to the server of each
//! connection, to its client, and to the member's own certificate.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

/// Verifies the certificates of a group's members and edge caches.
#[derive(Debug)]
pub(super) struct PeerIdentity {
    name: ServerName<'static>,
    as_server: Arc<WebPkiServerVerifier>,
    as_client: Arc<dyn ClientCertVerifier>,
}

/// Whether a member's own certificate must be valid at this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dates {
    /// For a certificate that would replace one in use.
    Enforced,
    /// For a member that has no other certificate. It must start with a wrong clock, and run until a renewal arrives.
    Ignored,
}

impl PeerIdentity {
    pub(super) fn new(
        name: ServerName<'static>,
        trusted: RootCertStore,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, rustls::server::VerifierBuilderError> {
        let trusted = Arc::new(trusted);
        Ok(Self {
            name,
            as_server: WebPkiServerVerifier::builder_with_provider(trusted.clone(), provider.clone())
                .build()?,
            as_client: WebPkiClientVerifier::builder_with_provider(trusted, provider.clone()).build()?,
        })
    }

    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.as_server
            .verify_server_cert(certificate, issuers, &self.name, &[], now)?;
        self.as_client
            .verify_client_cert(certificate, issuers, now)
            .map(drop)
    }

    /// Fails if peers would refuse the member's own `chain`, which is not empty.
    pub(super) fn check_own(&self, chain: &[CertificateDer<'_>], dates: Dates) -> Result<(), String> {
        let at = |time| self.check(&chain[0], &chain[1..], time);
        let outcome = match at(UnixTime::now()) {
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: valid, .. }
                | CertificateError::NotValidYetContext {
                    not_before: valid, ..
                },
            )) if dates == Dates::Ignored => at(valid),
            outcome => outcome,
        };
        outcome.map_err(|error| {
            format!(
                "other members would refuse the certificate ({error}): it needs the name {}, the usages serverAuth and \
                 clientAuth, and an issuer in the CA file",
                self.name.to_str()
            )
        })
    }
}

impl ServerCertVerifier for PeerIdentity {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate, issuers, now)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.as_server
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.as_server
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.as_server.supported_verify_schemes()
    }
}

impl ClientCertVerifier for PeerIdentity {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.as_client.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate, issuers, now)
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.as_client
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.as_client
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.as_client.supported_verify_schemes()
    }
}
