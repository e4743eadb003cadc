//! TLS connections to members that have the [`TokenKey`] of a request's token.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::rt::Executor as _;
use hyper::{Request, Response, Uri, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::{Mutex, MutexGuard};
use ring::signature::{ED25519, UnparsedPublicKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

use crate::connector::Connector;
use crate::token_key::TokenKey;
use crate::transport::{RequestBody, TransportError};

/// Maximum number of connections that are kept for further requests.
const KEPT_MAX: usize = 32;

/// An attacker who alters traffic can imitate a server without TLS, so there is no fallback to plain HTTP.
const NO_TLS: &str = "the server does not speak TLS, so the token is not sent: check that this is a member's admin \
                      port, and upgrade a member that is too old for TLS";

/// The outcome of a handshake.
pub(crate) enum Handshake {
    Done(Connection),
    /// The member does not know the token.
    OtherKey,
}

#[derive(Debug)]
pub(crate) struct Connection {
    sender: SendRequest<RequestBody>,
    /// The member's address, and the name of the key that it has proved.
    to: (String, String),
    used: Instant,
}

#[derive(Debug)]
pub(crate) struct Connections {
    pub(crate) connector: Connector,
    kept: Mutex<Vec<Connection>>,
    kept_for: Duration,
}

impl Connections {
    pub(crate) fn new(connector: Connector, kept_for: Duration) -> Self {
        Self {
            connector,
            kept: Mutex::default(),
            kept_for,
        }
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Connection>> {
        let mut kept = self.kept.lock();
        kept.retain(|kept| !kept.sender.is_closed() && kept.used.elapsed() < self.kept_for);
        kept
    }

    pub(crate) async fn open(&self, uri: Uri, key: &TokenKey) -> Result<Handshake, TransportError> {
        let to = (
            uri.authority().ok_or("the request names no member")?.to_string(),
            key.server_name(),
        );
        if let Some(kept) = self
            .kept()
            .extract_if(.., |kept| kept.to == to && kept.sender.is_ready())
            .next()
        {
            return Ok(Handshake::Done(kept));
        }
        let stream = self.connector.clone().oneshot(uri).await?.into_inner();
        let stream = match TlsConnector::from(Arc::new(key.client_tls()))
            .connect(to.1.clone().try_into()?, stream)
            .await
        {
            Ok(stream) => stream,
            Err(error) => {
                return match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                    Some(Error::InvalidMessage(_)) => Err(NO_TLS.into()),
                    Some(Error::AlertReceived(_) | Error::InvalidCertificate(_)) => Ok(Handshake::OtherKey),
                    _ => Err(error.into()),
                };
            }
        };
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The task ends when the sender and the last response are dropped.
        TokioExecutor::new().execute(connection);
        Ok(Handshake::Done(Connection {
            sender,
            to,
            used: Instant::now(),
        }))
    }

    pub(crate) async fn send(
        &self,
        mut connection: Connection,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TransportError> {
        request
            .headers_mut()
            .insert(header::HOST, connection.to.0.parse()?);
        *request.uri_mut() = request
            .uri()
            .path_and_query()
            .cloned()
            .map(Uri::from)
            .unwrap_or_default();
        let response = connection.sender.send_request(request).await?;
        let mut kept = self.kept();
        if kept.len() < KEPT_MAX && !self.kept_for.is_zero() {
            kept.push(Connection {
                used: Instant::now(),
                ..connection
            });
        }
        Ok(response)
    }
}

impl TokenKey {
    /// The TLS settings that accept only a server with this key. Connect with its [`TokenKey::server_name`].
    #[must_use]
    pub fn client_tls(&self) -> ClientConfig {
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has this version")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PinnedKey(self.public_key())))
            .with_no_client_auth()
    }
}

/// Accepts only a handshake that this Ed25519 public key has signed. The certificate therefore does not matter.
#[derive(Debug)]
struct PinnedKey(Vec<u8>);

impl ServerCertVerifier for PinnedKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = UnparsedPublicKey::new(&ED25519, &self.0).verify(message, signed.signature());
        verified
            .map(|()| HandshakeSignatureValid::assertion())
            .map_err(|_| CertificateError::BadSignature.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}
