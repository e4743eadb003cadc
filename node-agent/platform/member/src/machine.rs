//! The tasks of a member on a plain machine, which has no operator to manage its group.

pub(crate) mod commands;
pub(crate) mod describe;
mod hosts;
mod moves;
mod removal;
mod shell;

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use anyhow::Context;
use prometheus::Registry;
use replication::{Node, Seeds};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::config::LiveConfig;
use crate::config::machine::{Cache, Machine};
use crate::health::Lacks;
use crate::health::discovery::Discovery;

/// Starts the member's background tasks. They join the group, request promotion to voter once the member has caught
/// up, and write `group.json` for the CLI commands on this machine.
pub(crate) async fn start(
    machine: Machine,
    live: &LiveConfig,
    (node, lacks): (&Node, Lacks),
    discovery: &Discovery,
    registry: &Registry,
) -> anyhow::Result<JoinSet<()>> {
    let (mut tasks, config) = (JoinSet::new(), &live.effective().config);
    describe::begin(config);
    let file = machine.secret().file;
    if std::fs::metadata(&file).is_ok_and(|found| found.mode() & 0o004 != 0) {
        tracing::warn!(file = %file.display(), "every user of this machine may read the secret: run `chmod o-r` on it");
    }
    if let Some(cache) = Cache::of(config)? {
        let line = cache.line(node, "").await?;
        if let Err(error) = crate::config::machine::known_hosts::write_own(&config.data_dir, &cache.own) {
            tracing::warn!(%error, "cannot record this machine's address, so its next start needs a route to the seeds");
        }
        tasks.spawn(describe::follow_seeds(cache, line, config.clone()));
        return Ok(tasks);
    }
    let (seeds, secret) = (
        machine.seeds(),
        live.keys()
            .of_gossip()
            .context("the secret gives no key for gossip")?,
    );
    if seeds.len() == 2 {
        tracing::warn!(
            "a group of two machines stops when either one does: add a third member, or a witness (--role witness)"
        );
    }
    if let Some(command) = machine.leadership.check_command {
        tasks.spawn(commands::watch_check(command, node.health()));
    }
    discovery.begin(config, seeds, secret, registry).await?;
    tasks.spawn(find(node.clone(), machine.seeds, lacks));
    tasks.spawn(discovery.clone().follow(node.clone(), live.clone()));
    tasks.spawn(describe::follow(node.clone(), config.clone()));
    tasks.spawn(hosts::remember(
        node.clone(),
        discovery.clone(),
        config.data_dir.clone(),
    ));
    tasks.spawn(moves::follow(node.clone(), discovery.clone()));
    tasks.spawn(removal::follow(node.clone(), machine.remove_after));
    Ok(tasks)
}

/// Joins the group, and requests promotion to voter once this member has caught up.
async fn find(node: Node, seeds: Seeds, lacks: Lacks) {
    node.find_group(seeds).await;
    tokio::join!(vote(&node, lacks), node.end_when_removed());
}

async fn vote(node: &Node, lacks: Lacks) {
    let mut refused = String::new();
    loop {
        let status = node.status();
        let own = status
            .members
            .iter()
            .find(|member| Some(member.id) == status.node_id);
        if own.is_some_and(|own| own.voter) {
            return;
        }
        if status.ready
            && lacks().is_none()
            && let Err(error) = node.request_promotion().await
        {
            let why = error.to_string();
            if why != refused {
                tracing::info!(why, "this member does not vote yet");
                refused = why;
            }
        }
        sleep(VOTE_PAUSE).await;
    }
}

/// Delay before a member retries its promotion to voter.
const VOTE_PAUSE: Duration = Duration::from_millis(500);
