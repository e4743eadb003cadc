//! Plain lines or TLS: one port serves both, and a connection's first byte tells which.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use rustls::{ServerConfig, ServerConnection};

/// The first byte of a TLS handshake record (RFC 8446, 5.1). No ADC line begins with it.
const TLS_HANDSHAKE: u8 = 22;

/// Reads and writes a connection's bytes, encrypted or not.
pub(super) struct Wire {
    tls: Option<Arc<ServerConfig>>,
    kind: Kind,
}

enum Kind {
    /// No byte has been received yet.
    Unknown,
    Plain,
    Tls(Box<ServerConnection>),
}

impl Wire {
    /// Creates the state of a new connection.
    pub(super) const fn new(tls: Option<Arc<ServerConfig>>) -> Self {
        Self {
            tls,
            kind: Kind::Unknown,
        }
    }

    pub(super) const fn is_tls(&self) -> bool {
        matches!(self.kind, Kind::Tls(_))
    }

    /// Processes bytes from the socket, and appends their plaintext to `plain`.
    ///
    /// # Errors
    /// When they violate the protocol. [`Self::outgoing`] then has the TLS alert for the client.
    pub(super) fn take_in(&mut self, bytes: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        if matches!(self.kind, Kind::Unknown) {
            self.kind = match (bytes.first(), &self.tls) {
                (Some(&TLS_HANDSHAKE), Some(config)) => {
                    let mut connection = ServerConnection::new(config.clone()).map_err(io::Error::other)?;
                    // The TLS buffer needs no limit, because the send queue is limited before encryption.
                    connection.set_buffer_limit(None);
                    Kind::Tls(Box::new(connection))
                }
                (Some(&TLS_HANDSHAKE), None) => {
                    return Err(io::Error::other(
                        "the client started TLS, but the hub has no certificate",
                    ));
                }
                _ => Kind::Plain,
            };
        }
        match &mut self.kind {
            Kind::Tls(connection) => decrypt(connection, bytes, plain),
            Kind::Unknown | Kind::Plain => {
                plain.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// Encrypts lines. [`Self::outgoing`] has the result.
    pub(super) fn encrypt(&mut self, lines: &[u8]) {
        if let Kind::Tls(connection) = &mut self.kind {
            // Cannot fail, since it writes into memory.
            connection.writer().write_all(lines).ok();
        }
    }

    /// Queues a TLS `close_notify`, if the connection uses TLS.
    pub(super) fn end(&mut self) {
        if let Kind::Tls(connection) = &mut self.kind {
            connection.send_close_notify();
        }
    }

    /// The TLS records that are to be sent.
    pub(super) fn outgoing(&mut self) -> Option<Bytes> {
        let Kind::Tls(connection) = &mut self.kind else {
            return None;
        };
        let mut records = Vec::new();
        while connection.wants_write() && connection.write_tls(&mut records).is_ok() {}
        (!records.is_empty()).then(|| records.into())
    }
}

fn decrypt(connection: &mut ServerConnection, mut bytes: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
    while !bytes.is_empty() {
        if connection.read_tls(&mut bytes)? == 0 {
            return Ok(());
        }
        connection.process_new_packets().map_err(io::Error::other)?;
        let mut buffer = [0; 4096];
        loop {
            match connection.reader().read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(length) => plain.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
