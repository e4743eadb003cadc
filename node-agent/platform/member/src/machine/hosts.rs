//! Records the IP addresses of members that have DNS names, for a start without DNS.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use replication::Node;

use crate::config::machine::known_hosts::{self, KnownHosts};
use crate::health::discovery::Discovery;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub(super) async fn remember(node: Node, discovery: Discovery, data_dir: PathBuf) {
    let mut stored = known_hosts::read(&data_dir);
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        let (view, members) = (discovery.view().unwrap_or_default(), node.status().members);
        let named = members
            .into_iter()
            .map(|member| member.peer_address)
            .filter(|name| name.parse::<SocketAddr>().is_err());
        let hosts = KnownHosts::from_iter(named.filter_map(|name| {
            let seen = view
                .members
                .iter()
                .find(|seen| seen.state.is_alive() && seen.facts.peer_address == name);
            let address = seen.map(|seen| seen.address).or(stored.get(&name).copied())?;
            Some((name, address))
        }));
        if hosts != stored && !hosts.is_empty() {
            let dir = data_dir.clone();
            let written = base::blocking(move || known_hosts::write(&dir, &hosts).map(|()| hosts)).await;
            stored = written.flatten().unwrap_or(stored);
        }
    }
}
