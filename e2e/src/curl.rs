//! Requests with the stock `curl`.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::clock::DEADLINE;

/// Prepares a request for `url`, which ends after [`DEADLINE`] unless an argument sets another limit.
pub fn curl(url: impl AsRef<str>) -> Curl {
    Curl {
        url: url.as_ref().to_owned(),
        arguments: Vec::new(),
        machine: None,
    }
}

/// A request that has not been sent yet.
#[derive(Debug, Clone)]
#[must_use]
pub struct Curl {
    url: String,
    arguments: Vec<std::ffi::OsString>,
    machine: Option<usize>,
}

impl Curl {
    /// Adds arguments of curl.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        let arguments = arguments.into_iter().map(|word| word.as_ref().to_owned());
        self.arguments.extend(arguments);
        self
    }

    /// Sends `body` with the method PUT.
    pub fn put(self, body: &str) -> Self {
        self.args(["-X", "PUT", "--data-raw", body])
    }

    /// Sends `body` with the method POST.
    pub fn post(self, body: &str) -> Self {
        self.args(["--data-raw", body])
    }

    /// Sends a bearer token.
    pub fn token(self, token: &str) -> Self {
        self.args(["-H", &format!("Authorization: Bearer {}", token.trim())])
    }

    /// Runs curl on one of the [`crate::machines::Machines`].
    pub const fn on(mut self, machine: usize) -> Self {
        self.machine = Some(machine);
        self
    }

    /// The command, for a test that needs curl's exit code or runs it in the background.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(if self.machine.is_some() { "ip" } else { "curl" });
        if let Some(number) = self.machine {
            command.args(["netns", "exec", &format!("m{number}"), "curl"]);
        }
        command.args(["-sS", "--noproxy", "*", "-m", &DEADLINE.as_secs().to_string()]);
        command.args(&self.arguments).arg(&self.url);
        command
    }

    /// Returns the body, whatever the HTTP status is. It is an error if curl fails, as for a refused TFTP request.
    pub fn bytes(&self) -> anyhow::Result<Vec<u8>> {
        let output = self.command().output().context("running curl")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}", self.url, error.trim());
        Ok(output.stdout)
    }

    /// Like [`Self::bytes`], as text.
    pub fn text(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&self.bytes()?).into_owned())
    }

    /// Like [`Self::bytes`], as JSON.
    pub fn json(&self) -> anyhow::Result<Value> {
        let text = self.text()?;
        serde_json::from_str(&text).with_context(|| format!("{} returned {text:?}", self.url))
    }

    /// Returns the HTTP status and the body.
    pub fn response(&self) -> anyhow::Result<(u16, String)> {
        let text = self.clone().args(["-w", "\n%{http_code}"]).text()?;
        let (body, status) = text.rsplit_once('\n').context("curl printed no status")?;
        Ok((status.parse()?, body.to_owned()))
    }
}
