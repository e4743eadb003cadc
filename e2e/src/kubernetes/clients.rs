//! Runs stock clients in pods, on a node of the test's choice.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::cluster::image;
use super::{DEADLINE, Namespace};
use crate::clock::eventually;
use crate::data::sha256;
use crate::process::Process;

/// A pod that waits for commands, with curl, tftp, atftp and busybox.
#[derive(Debug)]
pub struct ClientPod<'a> {
    space: &'a Namespace<'a>,
    name: String,
}

impl<'a> ClientPod<'a> {
    /// Starts one on `node`, or anywhere, and waits until it runs.
    pub fn start(space: &'a Namespace<'a>, name: &str, node: Option<&str>) -> anyhow::Result<Self> {
        Self::start_as(space, name, node, "default")
    }

    /// Starts a pod as [`Self::start`] does, under a service account.
    pub fn start_as(
        space: &'a Namespace<'a>,
        name: &str,
        node: Option<&str>,
        account: &str,
    ) -> anyhow::Result<Self> {
        Self::start_with(space, name, |spec| {
            spec["serviceAccountName"] = json!(account);
            if let Some(node) = node {
                spec["nodeSelector"] = json!({"kubernetes.io/hostname": node});
            }
        })
    }

    /// Starts a pod whose spec `change` has changed.
    pub fn start_with(
        space: &'a Namespace<'a>,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) -> anyhow::Result<Self> {
        let mut pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {"e2e": "client"}},
            "spec": {
                "terminationGracePeriodSeconds": 0,
                "automountServiceAccountToken": false,
                "securityContext": {
                    "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532,
                    "seccompProfile": {"type": "RuntimeDefault"},
                },
                "containers": [{
                    "name": "client",
                    "image": image("clients")?,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["/bin/sleep", "2147483647"],
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
            },
        });
        change(&mut pod["spec"]);
        space.apply(&pod.to_string())?;
        space.await_condition("pod", name, "Ready", DEADLINE)?;
        let name = name.to_owned();
        Ok(Self { space, name })
    }

    /// Runs a command in it and returns what it printed.
    pub fn run(&self, command: &[&str]) -> anyhow::Result<String> {
        self.space.exec(&self.name, command)
    }

    /// Sets a key of the KvCluster `store` to `value`, or only reads it. Retries until the store responds. Returns the value
    /// in the response.
    pub fn key(&self, store: &str, key: &str, value: Option<&str>) -> anyhow::Result<Value> {
        let url = format!("http://{store}:2390/v1/kv/{key}?blocking=true");
        let mut command = vec!["curl", "-sS", "--max-time", "20", &url];
        command.extend(value.into_iter().flat_map(|value| ["-X", "PUT", "-d", value]));
        eventually("the store responds", DEADLINE, || {
            let response: Value = serde_json::from_str(&self.run(&command)?)?;
            ensure!(
                response["valid"] == true && response["timeout"] == false,
                "{response}"
            );
            Ok(response["value"].clone())
        })
    }

    /// The kubectl command that runs `command` in the pod; the caller starts it.
    pub(super) fn command(&self, command: &[&str]) -> Command {
        let arguments: Vec<&str> = ["exec", self.name.as_str(), "--"]
            .iter()
            .chain(command)
            .copied()
            .collect();
        self.space.cluster().command(&self.space.here(&arguments))
    }

    /// Starts a download with curl into a file of the pod.
    pub fn download(&self, url: &str) -> anyhow::Result<PodDownload<'_>> {
        self.start_download(DOWNLOAD, url)
    }

    /// Starts a download that is throttled to 160 KiB/s until the caller waits for its end. A small file thus outlasts
    /// a fault on an idle machine, whereas a large enough file would take minutes on a busy one.
    pub fn download_slowly(&self, url: &str) -> anyhow::Result<PodDownload<'_>> {
        let mut download = self.start_download(SLOW_DOWNLOAD, url)?;
        download.is_slow = true;
        Ok(download)
    }

    fn start_download(&self, script: &str, url: &str) -> anyhow::Result<PodDownload<'_>> {
        let local = format!("/tmp/{:08x}", rand::random::<u32>());
        let command = self.command(&["sh", "-c", script, "sh", url, &local]);
        let output = tempfile::NamedTempFile::new().context("creating a file for the client's output")?;
        let process = Process::start("curl in a pod", command, output.path().to_owned())?;
        Ok(PodDownload {
            pod: self,
            process,
            local,
            is_slow: false,
            _output: output.into_temp_path(),
        })
    }

    /// Downloads `url` and compares it with `expected`.
    pub fn fetch(&self, url: &str, expected: &[u8], within: Duration) -> anyhow::Result<()> {
        self.download(url)?.ends_identical(expected, within)
    }
}

/// Shell script that fetches `$1` into the file `$2`, and prints its hash.
const DOWNLOAD: &str = r#"curl -sS --max-time 170 "$1" -o "$2" && sha256sum "$2""#;

/// Like `DOWNLOAD`, but through a pipe that is read slowly until the file `$2.hurry` exists.
const SLOW_DOWNLOAD: &str = r#"
set -o pipefail
curl -sS --max-time 170 "$1" | {
    until [ -e "$2.hurry" ]; do
        busybox dd bs=16k count=1 2>/dev/null
        sleep 0.1
    done
    cat
} >"$2" && sha256sum "$2"
"#;

/// A download that runs in a pod.
#[derive(Debug)]
pub struct PodDownload<'a> {
    pod: &'a ClientPod<'a>,
    process: Process,
    local: String,
    is_slow: bool,
    _output: tempfile::TempPath,
}

impl PodDownload<'_> {
    /// How many bytes have arrived.
    pub fn arrived(&self) -> anyhow::Result<u64> {
        let size = self.pod.run(&["stat", "-c", "%s", &self.local])?;
        size.trim().parse().context("reading a file's size")
    }

    /// Waits for the client to exit successfully, and compares the file with `expected`.
    pub fn ends_identical(&mut self, expected: &[u8], within: Duration) -> anyhow::Result<()> {
        if self.is_slow {
            self.pod
                .run(&["sh", "-c", r#"> "$1.hurry""#, "sh", &self.local])?;
        }
        self.process.succeed(within)?;
        let printed = self.process.output();
        ensure!(
            printed.starts_with(&sha256(expected)),
            "the file that arrived is another one: {printed}"
        );
        Ok(())
    }
}
