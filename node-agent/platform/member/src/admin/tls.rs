//! The admin port's certificates. Our own clients name the [`TokenKey`] of their token. All others get the member's peer
//! certificate, if it has one.

use std::sync::Arc;

use admin_client::TokenKey;
use operator_api::config::PeerTls;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::LiveConfig;

/// Marks a request that has arrived over TLS.
#[derive(Clone)]
pub(super) struct Encrypted;

/// What a member proves itself with. Each handshake asks again, because tokens and certificates change.
pub trait Credentials: Send + Sync + 'static {
    /// The keys of all valid admin tokens.
    fn token_keys(&self) -> Vec<TokenKey>;

    /// The files of the member's peer certificate, if it has one.
    fn peer_tls(&self) -> Option<PeerTls>;
}

impl Credentials for LiveConfig {
    fn token_keys(&self) -> Vec<TokenKey> {
        let of_group = self
            .keys()
            .tokens()
            .into_iter()
            .map(|token| TokenKey::of_token(token.as_bytes()));
        let scoped = self
            .tokens()
            .into_iter()
            .filter_map(|token| Some(TokenKey::of_sha256(&hex::decode(token.sha256).ok()?)));
        of_group.chain(scoped).collect()
    }

    fn peer_tls(&self) -> Option<PeerTls> {
        self.effective().config.peer_tls.clone()
    }
}

/// Performs the handshake with the credentials that are in force now.
pub(super) async fn accept(
    stream: TcpStream,
    credentials: Arc<dyn Credentials>,
) -> anyhow::Result<TlsStream<TcpStream>> {
    let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let name = started
        .client_hello()
        .server_name()
        .unwrap_or_default()
        .to_owned();
    let config = base::blocking(move || config(identity(&*credentials, name)?)).await??;
    Ok(started.into_stream(Arc::new(config)).await?)
}

/// The TLS settings with which a service's own port proves that it knows one of these admin tokens; `None` if `name` asks for
/// none of them.
pub fn token_tls(tokens: &[String], name: &str) -> Option<ServerConfig> {
    let mut keys = tokens.iter().map(|token| TokenKey::of_token(token.as_bytes()));
    let key = keys.find(|key| key.server_name() == name)?;
    config(of_token(&key).ok()?).ok()
}

/// A certificate chain and its key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn config((chain, key): Identity) -> anyhow::Result<ServerConfig> {
    Ok(
        ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?,
    )
}

fn identity(credentials: &dyn Credentials, name: String) -> anyhow::Result<Identity> {
    let mut keys = credentials.token_keys().into_iter();
    match (keys.find(|key| key.server_name() == name), credentials.peer_tls()) {
        (Some(key), _) => of_token(&key),
        (None, Some(peer)) => {
            let chain = base::pem::certificates(&base::read_text(&peer.cert_file)?, "certificate");
            let key = base::pem::private_key(&base::read_text(&peer.key_file)?);
            Ok((
                chain.map_err(anyhow::Error::msg)?,
                key.map_err(anyhow::Error::msg)?,
            ))
        }
        (None, None) => self_signed(name, &rcgen::KeyPair::generate()?),
    }
}

fn of_token(key: &TokenKey) -> anyhow::Result<Identity> {
    let pair = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key.private_key().into(), &rcgen::PKCS_ED25519)?;
    self_signed(key.server_name(), &pair)
}

fn self_signed(name: String, pair: &rcgen::KeyPair) -> anyhow::Result<Identity> {
    let certificate = rcgen::CertificateParams::new([name])?.self_signed(pair)?;
    Ok((
        vec![certificate.into()],
        PrivatePkcs8KeyDer::from(pair.serialize_der()).into(),
    ))
}
