//! Writes the members' addresses to `group.json`, where CLI commands on this machine find the group.
//! `quorate-agent local` writes the same file for its groups.

use operator_api::MemberConfig;
use operator_api::config::Deployment;
use replication::Node;
use replication::edge::UpstreamLink;
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep};

use crate::config::machine::Cache;
use crate::group::{GroupDescription, MemberAddress};

/// Describes the group of a member without seeds, such as one in a pod. `local` describes its groups itself.
pub(crate) fn without_seeds(node: &Node, config: &MemberConfig, tasks: &mut JoinSet<()>) {
    if config.deployment() != Deployment::Local {
        begin(config);
        tasks.spawn(follow(node.clone(), config.clone()));
    }
}

/// Lists this machine in `group.json` before any other has responded, which a WAN link can delay for minutes. The
/// members of the last run stay listed: in quarantine, `status` and `recover` have no other way to find them.
pub(super) fn begin(config: &MemberConfig) {
    let former = GroupDescription::read(&config.data_dir).ok();
    let former = former.filter(|_| replication::has_trace_of_group(&config.data_dir));
    write(
        config,
        with_own(former.map(|group| group.members).unwrap_or_default(), own(config)),
    );
}

/// Replaces this machine's entry. If there is none, `members` is another machine's list.
fn with_own(mut members: Vec<MemberAddress>, own: MemberAddress) -> Vec<MemberAddress> {
    let Some(listed) = members.iter_mut().find(|member| member.name == own.name) else {
        return vec![own];
    };
    *listed = own;
    members
}

pub(super) fn own(config: &MemberConfig) -> MemberAddress {
    MemberAddress {
        service: config.service.kind(),
        name: config.name.clone(),
        admin_address: config.admin.advertise.clone(),
        client_address: config.client_address.clone().unwrap_or_default(),
    }
}

/// Writes `group.json` into the data directory whenever the membership changes.
pub(super) async fn follow(node: Node, config: MemberConfig) {
    let mut changed = node.watch_roles();
    let mut described = Vec::new();
    loop {
        let members = members(&node, &config);
        if !members.is_empty() && members != described {
            described.clone_from(&members);
            write(&config, members);
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Writes `group.json` with these members.
pub(super) fn write(config: &MemberConfig, members: Vec<MemberAddress>) {
    let description = GroupDescription {
        members,
        token_file: config
            .token_file
            .as_ref()
            .and_then(|file| std::path::absolute(file).ok())
            .unwrap_or_default(),
        own: Some(config.name.clone()),
        writer: None,
    };
    if let Err(error) = description.write(&config.data_dir) {
        let error = format!("{error:#}");
        tracing::warn!(
            error,
            "cannot write group.json: commands on this machine need --admin to find the group"
        );
    }
}

/// Lists all members; none while this one has no group.
fn members(node: &Node, config: &MemberConfig) -> Vec<MemberAddress> {
    let status = node.status();
    let known = status.members.into_iter().map(|known| {
        // Use this member's configured address. The Raft membership may have an old one, because recording an address
        // change needs a quorum.
        if Some(known.id) == status.node_id {
            own(config)
        } else {
            MemberAddress {
                name: known.name,
                admin_address: known.admin_address,
                ..own(config)
            }
        }
    });
    known.collect()
}

/// Writes the members' addresses to `group.json` for the CLI commands on this machine, once the members have
/// responded.
pub(super) async fn follow_seeds(cache: Cache, line: UpstreamLink, config: MemberConfig) {
    let kind = config.service.kind();
    let mut members = vec![own(&config)];
    let mut unknown = cache.seeds.addresses().to_vec();
    let mut told = String::new();
    loop {
        let mut unreachable = Vec::new();
        for seed in unknown {
            match line.introduce(&seed).await {
                Ok(host) => members.push(MemberAddress {
                    service: kind,
                    name: host.name,
                    admin_address: host.admin_address,
                    client_address: String::new(),
                }),
                Err(why) => {
                    told = tell_once(told, format!("{seed}: {why}"));
                    unreachable.push(seed);
                }
            }
        }
        unknown = unreachable;
        write(&config, members.clone());
        if unknown.is_empty() {
            return std::future::pending().await;
        }
        sleep(INTRODUCE_AGAIN).await;
    }
}

/// Logs why a seed has not responded, unless that was the last reason logged.
fn tell_once(told: String, why: String) -> String {
    if why != told {
        tracing::info!(why, "a seed has not responded to this edge cache yet; retrying");
    }
    why
}

/// Delay before members that did not respond are contacted again.
const INTRODUCE_AGAIN: Duration = Duration::from_secs(30);
