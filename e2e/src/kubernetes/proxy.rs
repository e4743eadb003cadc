//! Plain HTTP access to the API server, for callers that send too many requests to start kubectl for each.

use anyhow::{Context, ensure};
use reqwest::{Client, Method, Response};
use serde_json::Value;
use tempfile::TempPath;

use super::Cluster;
use crate::ports;
use crate::process::Process;

/// A running `kubectl proxy`, and connections to it.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    http: Client,
    _process: Process,
    _output: TempPath,
}

impl Proxy {
    /// Starts it on a free port of loopback. It may not listen yet.
    pub fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let port = ports::free_run(1)?;
        let mut command = cluster.command(&["proxy", "--port", &port.to_string()]);
        command.args(["--reject-paths", "^$"]);
        let output = tempfile::NamedTempFile::new().context("creating a file for kubectl's output")?;
        Ok(Self {
            address: format!("http://127.0.0.1:{port}"),
            http: Client::builder()
                .no_proxy()
                .build()
                .context("preparing requests")?,
            _process: Process::start("kubectl proxy", command, output.path().to_owned())?,
            _output: output.into_temp_path(),
        })
    }

    /// Sends a GET request and returns the response, whatever its status.
    pub async fn get(&self, path: &str) -> reqwest::Result<Response> {
        self.http.get(format!("{}{path}", self.address)).send().await
    }

    /// Sends an object, or a JSON merge patch with PATCH. Any status other than success is an error.
    pub async fn send(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Response> {
        let type_ = if method == Method::PATCH {
            "merge-patch+json"
        } else {
            "json"
        };
        let request = self.http.request(method, format!("{}{path}", self.address));
        let request = request.header("Content-Type", format!("application/{type_}"));
        let response = request.body(body.to_string()).send().await?;
        let status = response.status();
        ensure!(status.is_success(), "{path}: {status}");
        Ok(response)
    }
}
