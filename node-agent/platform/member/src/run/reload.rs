//! Reads the member's configuration file again on SIGHUP.

use std::sync::Arc;

use anyhow::{Context, anyhow};
use base::blocking;
use operator_api::MemberConfig;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Args;
use crate::config::machine::Machine;
use crate::service::Started;

const HEALTH_PART: &str = "reload";

/// Catches SIGHUP, which would otherwise end the process.
pub(super) fn catch() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("installing the handler of SIGHUP")
}

/// Reloads on each signal. An invalid file changes nothing, and raises an alarm. Never returns.
pub(super) fn follow(
    mut hangups: Signal,
    args: Args,
    machine: Option<&Machine>,
    started: &Started,
) -> impl Future<Output = ()> + use<> {
    let (args, at_start) = (Arc::new(args), machine.map(Machine::fixed_settings));
    let (node, live) = (started.node.clone(), started.config.clone());
    if let Some(repeated) = repeated_key(&args) {
        node.health().trouble(
            HEALTH_PART,
            format!("{repeated}, so only its last value is in force: remove one, and reload the member"),
        );
    }
    async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP: reading the configuration again");
            let args = args.clone();
            match blocking(move || read(&args)).await.context("reading").flatten() {
                Ok((own, written, machine)) => {
                    node.health().well(HEALTH_PART);
                    node.health().well(crate::health::CLIENT_PORT_HEALTH_PART);
                    let has_changed = machine.as_ref().map(Machine::fixed_settings) != at_start;
                    if let Some(machine) = machine.filter(|_| !has_changed) {
                        node.set_candidacy(machine.candidacy());
                    }
                    live.reload(own, written, has_changed);
                }
                Err(error) => {
                    let alarm = format!(
                        "the configuration cannot be reloaded, so the previous one stays in force: {error:#}"
                    );
                    node.health().trouble(HEALTH_PART, alarm);
                }
            }
        }
    }
}

/// Reads the file. Unlike a start, this refuses flawed options, because the member can keep its previous ones.
fn read(args: &Args) -> anyhow::Result<(MemberConfig, serde_json::Value, Option<Machine>)> {
    let (own, machine) = args.read()?;
    if let Some(repeated) = repeated_key(args) {
        return Err(anyhow!(repeated));
    }
    own.service
        .validate()
        .map_err(|why| anyhow!("field service: {why}"))?;
    let written = args.written(&own, machine.as_ref())?;
    Ok((own, written, machine))
}

fn repeated_key(args: &Args) -> Option<String> {
    crate::config::file::open(args.config.as_ref()?).ok()?.repeated
}
