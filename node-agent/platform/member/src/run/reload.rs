//! Reads the member's configuration file again, on SIGHUP or for `quorate-agent config reload`, which learns the result.

use std::sync::Arc;
use std::time::Duration;

use admin_client::endpoints;
use anyhow::{Context, anyhow};
use base::blocking;
use operator_api::MemberConfig;
use operator_api::admin::config::{FilesOutcome, FilesRequest};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::Args;
use super::config_changes::submit_differences;
use crate::admin::Handlers;
use crate::config::machine::Machine;
use crate::config::{Effective, LiveConfig, Step};
use crate::health::Monitor;
use crate::service::{self, Started};

const HEALTH_PART: &str = "reload";

/// How long a request waits for a majority. Another member's edit takes about a second to become known.
const MAJORITY_WAIT: Duration = Duration::from_secs(3);
const MAJORITY_POLL: Duration = Duration::from_millis(50);

/// Catches SIGHUP, which would otherwise end the process.
pub(super) fn catch() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("installing the handler of SIGHUP")
}

/// A machine's settings that need a restart, and its seeds.
type Settings = (String, Vec<String>);

/// Reloads one member. Clones share it.
#[derive(Clone)]
pub(super) struct Reloader {
    args: Arc<Args>,
    live: LiveConfig,
    /// Locked during a reload, so that the last one to read the file wins.
    in_force: Arc<tokio::sync::Mutex<Option<Settings>>>,
}

impl Reloader {
    pub(super) fn new(args: Args, machine: Option<&Machine>, started: &Started) -> Self {
        if let Some(repeated) = repeated_key(&args) {
            started.node.health().trouble(
                HEALTH_PART,
                format!("{repeated}, so only its last value is in force: remove one, and reload the member"),
            );
        }
        Self {
            args: Arc::new(args),
            live: started.config.clone(),
            in_force: Arc::new(machine.map(settings).into()),
        }
    }

    /// Reloads on each signal. Never returns.
    pub(super) async fn follow(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP: reading the configuration again");
            self.reload().await;
        }
    }

    /// Serves `POST /v1/config/files`. An edge cache has no `monitor`.
    pub(super) fn register(self, handlers: &mut Handlers, monitor: Option<Monitor>) {
        handlers.add(endpoints::APPLY_FILES, move |_, asked| {
            let (reloader, monitor) = (self.clone(), monitor.clone());
            async move { Ok(reloader.apply_files(monitor.as_ref(), asked).await) }
        });
    }

    async fn apply_files(&self, monitor: Option<&Monitor>, mut asked: FilesRequest) -> FilesOutcome {
        let (live, mut outcome) = (&self.live, FilesOutcome::default());
        let before = live.status().version;
        // During a trial, `config confirm` is meant for that.
        asked.confirm &= asked.reload || live.trial().is_none();
        if asked.reload {
            outcome.refused.extend(self.reload().await);
        }
        let deadline = Instant::now() + MAJORITY_WAIT;
        while let Some(monitor) = monitor.filter(|_| outcome.refused.is_empty()) {
            let steps = submit_differences(live, monitor, asked).await;
            // The version that a step was decided from may have been replaced meanwhile.
            let is_open = |step: &Step| {
                matches!(step, Step::Submit)
                    || asked.reload && matches!(step, Step::Wait(_) | Step::Failed(_))
            };
            if steps.iter().any(is_open) && Instant::now() < deadline {
                sleep(MAJORITY_POLL).await;
                continue;
            }
            for step in steps {
                match step {
                    Step::None => {}
                    Step::Submit => outcome
                        .waiting
                        .push("this member does not run the new version yet".to_owned()),
                    Step::Wait(text) | Step::Failed(text) | Step::Note(text) => outcome.waiting.push(text),
                    Step::Refuse(text) | Step::Invalid(text) => outcome.refused.push(text),
                    Step::Held(why) => {
                        outcome.refused.push(Step::advice(&why));
                        outcome.held.push(why);
                    }
                }
            }
            break;
        }
        let status = live.status();
        if !status.needs_restart.is_empty() {
            let options = status.needs_restart.join(", ");
            outcome
                .waiting
                .push(format!("restart this member to put {options} into force"));
        }
        (outcome.version, outcome.changes) = (status.version, live.changes_since(before));
        outcome
    }

    /// Returns why the file is not in force. An invalid one changes nothing, and raises an alarm.
    async fn reload(&self) -> Option<String> {
        let (args, node, mut in_force) = (self.args.clone(), self.live.node(), self.in_force.lock().await);
        let (own, written, machine) = match blocking(move || read(&args)).await.context("reading").flatten() {
            Ok(read) => read,
            Err(error) => {
                let alarm = format!(
                    "the configuration cannot be reloaded, so the previous one stays in force: {error:#}"
                );
                node.health().trouble(HEALTH_PART, &alarm);
                return Some(alarm);
            }
        };
        node.health().well(HEALTH_PART);
        node.health().well(crate::health::CLIENT_PORT_HEALTH_PART);
        if let Some((machine, (fixed, seeds))) = machine.as_ref().zip(in_force.as_mut())
            && *fixed == machine.fixed_settings()
        {
            node.set_candidacy(machine.candidacy());
            if node.replace_seeds(machine.seeds.clone()) {
                *seeds = machine.seeds();
            }
        }
        let needs_restart = machine.as_ref().map(settings) != *in_force;
        self.live.reload(own, written, needs_restart).await
    }
}

fn settings(machine: &Machine) -> Settings {
    (machine.fixed_settings(), machine.seeds())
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
    service::check(&Effective::own(own.clone()), false).map(drop)?;
    let written = args.written(&own, machine.as_ref())?;
    Ok((own, written, machine))
}

fn repeated_key(args: &Args) -> Option<String> {
    crate::config::file::open(args.config.as_ref()?).ok()?.repeated
}
