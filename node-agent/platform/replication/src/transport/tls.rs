//! Mutual TLS between members, from PEM files.
//!
//! Certificates and CAs are rotated while a group runs, so the files are reloaded when they change. New connections use
//! the new files; open connections are not affected. TLS is implemented below tonic, because tonic reads its TLS files
//! only once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::Reloadable;
use base::pem::{certificate_refused, certificates, private_key};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::{info, warn};

use super::identity::{Dates, PeerIdentity};
use crate::contract::errors::StartError;
use crate::contract::options::PeerTls;
use crate::platform::TcpStream;

/// A member's certificate and its trusted CAs, reloaded when their files change.
#[derive(Clone)]
pub(crate) struct Certificates {
    reloadable: Reloadable<Arc<PeerTlsConfig>>,
    /// Takes precedence over the files while a secret is being rotated.
    replacement: watch::Sender<Option<Arc<PeerTlsConfig>>>,
    /// Counts how often all incoming connections had to authenticate again.
    generation: Arc<AtomicU64>,
    /// Whether to also accept and open plaintext connections.
    pub(crate) are_optional: bool,
}

/// The first byte of a TLS connection: the record type of a handshake (RFC 8446 §5.1). Plaintext HTTP/2 starts with
/// `P`.
const HANDSHAKE: u8 = 22;

struct PeerTlsConfig {
    name: ServerName<'static>,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    digest: String,
}

impl Certificates {
    /// Reads the files. The caller must keep polling the returned future, which reloads them when they change.
    pub(crate) fn open(files: &PeerTls) -> Result<(Self, impl Future<Output = ()> + use<>), StartError> {
        let failed = |error: String| StartError(format!("peer TLS: {error}"));
        let name = ServerName::try_from(files.server_name.clone())
            .map_err(|_| failed(format!("`{}` is not a valid DNS name", files.server_name)))?;
        let paths = vec![
            files.ca_file.clone(),
            files.cert_file.clone(),
            files.key_file.clone(),
        ];
        let is_reload = AtomicBool::new(false);
        let parse = move |contents: &[Vec<u8>]| {
            let dates = match is_reload.swap(true, Ordering::Relaxed) {
                true => Dates::Enforced,
                false => Dates::Ignored,
            };
            tls_config(contents, &name, dates).map(Arc::new)
        };
        let reloadable = Reloadable::open("peer certificates", paths, parse).map_err(failed)?;
        let watch = reloadable.watch(|alarm| match alarm {
            None => info!("reloaded the peer certificates; new connections use them"),
            Some(alarm) => warn!(alarm, "this member has raised an alarm"),
        });
        let certificates = Self {
            reloadable,
            replacement: watch::Sender::new(None),
            generation: Arc::default(),
            are_optional: files.optional,
        };
        Ok((certificates, watch))
    }

    fn current(&self) -> Arc<PeerTlsConfig> {
        let replacement = self.replacement.borrow().clone();
        replacement.unwrap_or_else(|| self.reloadable.read(Arc::clone))
    }

    /// Other certificates for the same server name. `pem` holds the CAs, the certificate and the key.
    pub(crate) fn with(&self, pem: [&str; 3]) -> Result<Self, String> {
        let config = tls_config(&pem.map(Vec::from), &self.current().name, Dates::Ignored)?;
        Ok(Self {
            replacement: watch::Sender::new(Some(Arc::new(config))),
            ..self.clone()
        })
    }

    /// Makes new connections use `other` instead of the files.
    pub(crate) fn replace(&self, other: &Self) {
        self.replacement.send_replace(Some(other.current()));
    }

    /// Incoming connections that began at an earlier generation must close.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn end_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Performs the TLS handshake on an outgoing connection.
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let tls_config = self.current();
        let hello = tls_config.connector.connect(tls_config.name.clone(), stream);
        hello.await.map(TlsStream::from)
    }

    /// Performs the TLS handshake on an incoming connection.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let tls_config = self.current();
        let from = stream.peer_addr()?.ip();
        let accepted = tls_config.acceptor.accept(stream).await;
        if let Err(error) = &accepted
            && let Some(refusal @ rustls::Error::InvalidCertificate(_)) =
                error.get_ref().and_then(|cause| cause.downcast_ref())
        {
            base::audit::failed_login(&format!("a peer ({refusal})"), &from.to_string());
        }
        accepted.map(TlsStream::from)
    }

    /// Whether an incoming connection is plaintext and TLS is optional. If TLS is optional, this waits for the first
    /// byte.
    pub(crate) async fn may_pass(&self, stream: &mut TcpStream) -> io::Result<bool> {
        let mut first = [HANDSHAKE];
        if self.are_optional {
            stream.peek(&mut first).await?;
        }
        Ok(first != [HANDSHAKE])
    }

    /// The [`digest`] of the CA and certificate files that new connections use, in hexadecimal.
    pub(crate) fn digest(&self) -> String {
        self.reloadable.read(|tls_config| tls_config.digest.clone())
    }

    /// Why the last reload failed; `None` if the current files are in use.
    pub(crate) fn alarm(&self) -> Option<String> {
        self.reloadable.alarm()
    }
}

/// Builds the TLS configuration. `contents` holds the CA file, the certificate chain and the key, in this order.
fn tls_config(
    contents: &[Vec<u8>],
    name: &ServerName<'static>,
    dates: Dates,
) -> Result<PeerTlsConfig, String> {
    let (ca_bundle, chain, key) = (&contents[0], &contents[1], &contents[2]);
    let digest = digest(ca_bundle, chain);
    let mut trusted = RootCertStore::empty();
    for ca in certificates(ca_bundle, "CA")? {
        trusted
            .add(ca)
            .map_err(|error| format!("a CA certificate is invalid: {error}"))?;
    }
    let chain = certificates(chain, "certificate")?;
    let key = private_key(key)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let identity =
        Arc::new(PeerIdentity::new(name.clone(), trusted, &provider).map_err(|error| text(&error))?);
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| text(&error))?
        .dangerous()
        .with_custom_certificate_verifier(identity.clone())
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(|error| certificate_refused(&error))?;
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| text(&error))?
        .with_client_cert_verifier(identity.clone())
        .with_single_cert(chain.clone(), key)
        .map_err(|error| certificate_refused(&error))?;
    identity.check_own(&chain, dates)?;
    // Disable session resumption: each connection must present its certificate, whose CA may no longer be trusted.
    client.resumption = Resumption::disabled();
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    client.alpn_protocols = vec![b"h2".to_vec()];
    server.alpn_protocols = vec![b"h2".to_vec()];
    Ok(PeerTlsConfig {
        name: name.clone(),
        connector: TlsConnector::from(Arc::new(client)),
        acceptor: TlsAcceptor::from(Arc::new(server)),
        digest,
    })
}

/// SHA-256 over both files, each prefixed with its length (64 bits, little-endian).
fn digest(ca_bundle: &[u8], chain: &[u8]) -> String {
    let mut hash = Sha256::new();
    for file in [ca_bundle, chain] {
        hash.update((file.len() as u64).to_le_bytes());
        hash.update(file);
    }
    hex::encode(hash.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The operator computes the same digest (`operator/src/certificates/rotation.rs`) and waits until
    /// members report it.
    #[test]
    fn the_digest_is_what_the_operator_expects() {
        assert_eq!(
            digest(b"authorities", b"chain"),
            "fec079631574ff0b1e487ff4ac73c47c608ceddf89869e8273f09ad96008c6f5"
        );
    }
}
