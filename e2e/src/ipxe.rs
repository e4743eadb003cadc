//! The requests of a machine's iPXE during a one-time boot, over HTTP, one step at a time.

use anyhow::bail;

use crate::curl;

/// How long a request may take, in seconds. iPXE's scripts wait as long.
const TIMEOUT_SECONDS: &str = "5";

/// Requests `quorate-boot/NAME` from `server`, which is `HOST:PORT`. Returns the status and the body.
pub fn request(server: &str, name: &str, options: &[&str]) -> anyhow::Result<(u16, String)> {
    let request = curl(format!("http://{server}/quorate-boot/{name}"));
    request.args(["-m", TIMEOUT_SECONDS]).args(options).response()
}

/// The URL with which one boot confirms its one-time assignment, below `quorate-boot/`.
#[derive(Debug, Clone)]
pub struct Ticket(pub String);

impl Ticket {
    /// Requests the assignment of the machine `MAC_UUID_SERIAL`. `None` if it is no one-time boot.
    pub fn select(server: &str, identity: &str) -> anyhow::Result<Option<Self>> {
        let (200, script) = request(server, &format!("select/{identity}"), &[])? else {
            bail!("{server} gives {identity} no assignment");
        };
        let ticket = script
            .lines()
            .find_map(|line| line.strip_prefix("set quorate-once "));
        Ok(ticket.map(|ticket| Self(format!("for/{identity}/booted/{ticket}"))))
    }

    /// Requests a file of the profile as this boot does. Returns the status and the body.
    pub fn fetch(&self, server: &str, profile: &str, file: &str) -> anyhow::Result<(u16, String)> {
        let boot = self.0.replace("/booted/", "_");
        request(server, &format!("{boot}/profiles/{profile}/{file}"), &[])
    }

    /// Whether the machine may start. An error means that the group did not say, and that iPXE would retry.
    pub fn confirm(&self, server: &str) -> anyhow::Result<bool> {
        match request(server, &self.0, &[])? {
            (200, _) => Ok(true),
            (409, _) => Ok(false),
            (status, text) => bail!("{status} {text}"),
        }
    }
}
