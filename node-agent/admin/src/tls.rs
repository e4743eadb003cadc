//! The admin port's certificates. Our own clients name the [`TokenKey`] of their token. All others get the member's peer
//! certificate, if it has one.

use std::sync::Arc;

use admin_client::TokenKey;
use member_config::LiveConfig;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// Marks a request that has arrived over TLS.
#[derive(Clone)]
pub(super) struct Encrypted;

/// Performs the handshake with the credentials that are in force now.
pub(super) async fn accept(stream: TcpStream, live: LiveConfig) -> anyhow::Result<TlsStream<TcpStream>> {
    let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let name = started
        .client_hello()
        .server_name()
        .unwrap_or_default()
        .to_owned();
    let (chain, key) = base::blocking(move || identity(&live, name)).await??;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(started.into_stream(Arc::new(config)).await?)
}

fn identity(
    live: &LiveConfig,
    name: String,
) -> anyhow::Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let of_group = live
        .keys()
        .tokens()
        .into_iter()
        .map(|token| TokenKey::of_token(token.as_bytes()));
    let scoped = live
        .tokens()
        .into_iter()
        .filter_map(|token| Some(TokenKey::of_sha256(&hex::decode(token.sha256).ok()?)));
    let pair = match (
        of_group.chain(scoped).find(|key| key.server_name() == name),
        &live.effective().config.peer_tls,
    ) {
        (Some(key), _) => {
            rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key.private_key().into(), &rcgen::PKCS_ED25519)?
        }
        (None, Some(peer)) => {
            let chain = base::pem::certificates(&base::read_text(&peer.cert_file)?, "certificate");
            let key = base::pem::private_key(&base::read_text(&peer.key_file)?);
            return Ok((
                chain.map_err(anyhow::Error::msg)?,
                key.map_err(anyhow::Error::msg)?,
            ));
        }
        (None, None) => rcgen::KeyPair::generate()?,
    };
    let certificate = rcgen::CertificateParams::new([name])?.self_signed(&pair)?;
    Ok((
        vec![certificate.into()],
        PrivatePkcs8KeyDer::from(pair.serialize_der()).into(),
    ))
}
