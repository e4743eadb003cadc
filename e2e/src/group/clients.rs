//! Clients of a TFTP group's port.

use std::fs;

use anyhow::Context;

use super::Group;
use crate::Client;
use crate::client::Download;
use crate::clock::DEADLINE;
use crate::curl::{Curl, curl};
use crate::raw::{RawClient, RawOutcome};

impl Group {
    /// The URL of a file under this scheme, `tftp` or `http`.
    #[must_use]
    pub fn url(&self, scheme: &str, name: &str) -> String {
        format!("{scheme}://127.0.0.1:{}/{name}", self.client_port)
    }

    /// Prepares curl's request for a file over HTTP.
    pub fn http(&self, name: &str) -> Curl {
        curl(self.url("http", name))
    }

    /// Prepares curl's request for a file over TFTP.
    pub fn tftp(&self, name: &str) -> Curl {
        curl(self.url("tftp", name))
    }

    /// A client that exposes every packet, on a port of its own.
    pub fn raw_client(&self) -> anyhow::Result<RawClient> {
        RawClient::connect(self.client_port)
    }

    /// Requests a file in octet mode with these options, from a new [`Self::raw_client`].
    pub fn download(&self, name: &str, options: &[(&str, &str)]) -> anyhow::Result<RawOutcome> {
        self.raw_client()?.download(name, options)
    }

    /// Starts a stock client's download. It replaces the file of the previous one.
    pub fn start_download(&self, client: Client, name: &str) -> anyhow::Result<Download> {
        let local = self.scratch().join("download");
        fs::remove_file(&local).ok();
        client.start(self.client_port, name, &local)
    }

    /// Downloads a file with a stock client, and compares it with `expected`.
    pub fn fetch(&self, client: Client, name: &str, expected: &[u8]) -> anyhow::Result<()> {
        self.start_download(client, name)?
            .ends_identical(expected, DEADLINE)
            .with_context(|| format!("{} downloading {name}", client.name()))
    }
}
