//! The requests of a machine's iPXE during a one-time boot, over HTTP, one step at a time.

use std::process::Command;

use anyhow::{Context, bail};

/// How long a request may take, in seconds. iPXE's scripts wait as long.
const TIMEOUT_SECONDS: &str = "5";

/// Requests `quorate-boot/NAME` from `server`, which is `HOST:PORT`. Returns the status and the body.
pub fn request(server: &str, name: &str, options: &[&str]) -> anyhow::Result<(u16, String)> {
    let mut curl = Command::new("curl");
    curl.args([
        "-sS",
        "--noproxy",
        "*",
        "-m",
        TIMEOUT_SECONDS,
        "-w",
        "%{http_code}",
    ]);
    let output = curl
        .args(options)
        .arg(format!("http://{server}/quorate-boot/{name}"))
        .output();
    let output = output.context("running curl")?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.split_at_checked(text.len().saturating_sub(3)) {
        Some((body, status)) if output.status.success() => Ok((status.parse()?, body.to_owned())),
        _ => bail!("{}", String::from_utf8_lossy(&output.stderr)),
    }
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

    /// Whether the machine may start. An error means that the group did not say, and that iPXE would retry.
    pub fn confirm(&self, server: &str) -> anyhow::Result<bool> {
        match request(server, &self.0, &[])? {
            (200, _) => Ok(true),
            (409, _) => Ok(false),
            (status, text) => bail!("{status} {text}"),
        }
    }
}
