//! Changes the certificates between members while a secret is being rotated.

use std::time::Duration;

use futures::future::BoxFuture;

use super::Node;
use crate::transport::address_book::AddressBook;
use crate::transport::dial::UNKNOWN_NODE;

/// Timeout for connecting and for the handshake. It allows for a lost packet on a WAN link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    /// Makes new connections use these CAs, this certificate and this key, all in PEM, instead of the files.
    ///
    /// # Errors
    /// When they are invalid, or the member has no TLS.
    pub fn set_peer_certificates(&self, pem: [&str; 3]) -> Result<(), String> {
        let certificates = self
            .member
            .certificates
            .as_ref()
            .ok_or("the peer port has no TLS")?;
        certificates.replace(&certificates.with(pem)?);
        Ok(())
    }

    /// Closes each incoming TLS connection before its next request, so that its peer must authenticate again.
    pub fn reauthenticate_peers(&self) {
        if let Some(certificates) = &self.member.certificates {
            certificates.end_generation();
        }
    }

    /// Whether the peer port at `address` presents, within 3 s, a certificate from a CA in `pem`; see
    /// [`Node::set_peer_certificates`].
    pub fn peer_presents<'a>(&'a self, address: &'a str, pem: [&'a str; 3]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let probe = async {
                let certificates = self.member.certificates.as_ref()?.with(pem).ok()?;
                let (book, uri) = (
                    std::sync::Arc::<AddressBook>::default(),
                    format!("http://{address}").parse().ok()?,
                );
                certificates
                    .connect(book.connect(UNKNOWN_NODE, &uri).await.ok()?)
                    .await
                    .ok()
            };
            matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Some(_)))
        })
    }
}
