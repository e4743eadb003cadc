//! Writes the members' addresses to `group.json`, where CLI commands on this machine find the group.
//! `quorate-agent local` writes the same file for its groups.

use cli::group::{GroupDescription, MemberAddress};
use operator_api::AgentConfig;
use replication::Node;

/// Writes `group.json` into the data directory whenever the membership changes.
pub(super) async fn follow(node: Node, config: AgentConfig) {
    let mut changed = node.watch();
    let mut described = Vec::new();
    loop {
        let members = members(&node, &config);
        if members != described {
            described.clone_from(&members);
            write(&config, members);
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Writes `group.json` with these members.
pub(super) fn write(config: &AgentConfig, members: Vec<MemberAddress>) {
    let description = GroupDescription {
        members,
        token_file: config.token_file.clone().unwrap_or_default(),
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

/// Lists all members, or only this one while it has no group, so that `status` can show what it waits for.
fn members(node: &Node, config: &AgentConfig) -> Vec<MemberAddress> {
    let member = |name, admin_address| MemberAddress {
        service: config.service.kind(),
        name,
        admin_address,
        client_address: config.client_address.clone().unwrap_or_default(),
    };
    let own = || member(config.name.clone(), config.admin.advertise.clone());
    let status = node.status();
    if status.members.is_empty() {
        return vec![own()];
    }
    let known = status.members.into_iter().map(|known| {
        // Use this member's configured address. The Raft membership may have an old one, because recording an address
        // change needs a quorum.
        if Some(known.id) == status.node_id {
            own()
        } else {
            member(known.name, known.admin_address)
        }
    });
    known.collect()
}
