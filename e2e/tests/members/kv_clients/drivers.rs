//! Gives the three clients one interface: a call and its result are JSON, with values in hex.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use data_encoding::HEXLOWER;
use e2e::program::source_root;
use kv_client::{CallOptions, Client, Error, LogPosition, Options, Watch};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) type Driver = Box<dyn FnMut(&Value) -> anyhow::Result<Value>>;

pub(super) enum Language {
    Rust,
    /// A folder from [`install`].
    Program(TempDir),
}

/// Installs a client from a git URL, and builds `source` with it. Returns the folder that has the `program`.
pub(super) fn install(language: &str, source: impl AsRef<Path>) -> anyhow::Result<TempDir> {
    let (folder, mut script) = (
        TempDir::new()?,
        Command::new(source_root().join("e2e/clients.d/install")),
    );
    script
        .arg(language)
        .arg(source_root().join(source))
        .arg(folder.path());
    e2e::process::run(script, None)?;
    Ok(folder)
}

impl Language {
    /// A new client with these endpoints.
    pub(super) fn connect(&self, ports: &[u16]) -> anyhow::Result<Driver> {
        let endpoints = Vec::from_iter(ports.iter().map(|port| format!("http://127.0.0.1:{port}")));
        let Self::Program(folder) = self else {
            let (runtime, mut watch) = (tokio::runtime::Runtime::new()?, None);
            let client = Client::new(Options::at(endpoints))?;
            return Ok(Box::new(move |call| {
                runtime.block_on(perform(&client, &mut watch, call))
            }));
        };
        // It ends when its input is closed.
        let mut program = Command::new(folder.path().join("program"))
            .env("ETCDCTL_ENDPOINTS", endpoints.join(","))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut results = BufReader::new(program.stdout.take().context("no output")?).lines();
        Ok(Box::new(move |call| {
            writeln!(program.stdin.as_mut().context("no input")?, "{call}")?;
            Ok(serde_json::from_str(
                &results.next().context("the program has ended")??,
            )?)
        }))
    }
}

async fn perform(client: &Client, watch: &mut Option<Watch>, call: &Value) -> anyhow::Result<Value> {
    let text = |name: &str| call[name].as_str().unwrap_or_default();
    let (key, value) = (text("key"), HEXLOWER.decode(text("value").as_bytes())?);
    let mut terms = match call["timeout"].as_f64() {
        Some(seconds) => CallOptions::default().within(Duration::from_secs_f64(seconds)),
        None => CallOptions::default().blocking(),
    };
    if call["consistent"] == false {
        terms = terms.local();
    }
    let response = match text("call") {
        "watch" => {
            *watch = Some(client.watch(key, false, None).await?);
            return Ok(json!({}));
        }
        "next" => {
            let change = watch.as_mut().context("no watch")?.next().await?;
            let value = (!change.removed).then(|| HEXLOWER.encode(&change.bytes()));
            return Ok(json!({"key": change.key, "value": value}));
        }
        "get" => client.get(key, terms).await,
        "set" => client.set(key, value, terms).await,
        "swap" => {
            client
                .swap(key, HEXLOWER.decode(text("old").as_bytes())?, value, terms)
                .await
        }
        _ => {
            let position = LogPosition::new(Some(text("file").into()), false, call["offset"].as_u64())?;
            client.extract_at(key, value, position, terms).await
        }
    };
    Ok(match response {
        Ok(done) if done.unknown => json!({"error": "unknown"}),
        Ok(done) if done.timeout && !done.remembered => json!({"error": "timeout"}),
        Ok(done) => {
            json!({"valid": done.valid, "value": HEXLOWER.encode(&done.bytes()), "queued": done.remembered})
        }
        Err(Error::Refused { .. }) => json!({"error": "refused"}),
        Err(error) => bail!(error),
    })
}
