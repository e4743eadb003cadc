//! The key-value stores that are compared: Quorate as it is deployed, and etcd with and without TLS between its members.

use std::path::Path;

use anyhow::Context as _;
use e2e::Setup;
use e2e::etcd::{QUOTA_BYTES, RunningStore};
use serde_json::json;

use crate::members::Members;
use crate::results::OURS;

/// Which store is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind<'a> {
    Quorate,
    /// This etcd binary, with its defaults.
    Etcd(&'a Path),
    /// This etcd binary, with TLS between the members.
    EtcdPeerTls(&'a Path),
}

/// A running store. Dropping it stops it.
pub(crate) struct Store<'a> {
    pub(crate) kind: Kind<'a>,
    /// The port at which its leader takes requests.
    pub(crate) leader: u16,
    /// The ports of all members.
    pub(crate) members: Vec<u16>,
    /// The process IDs of its members.
    pub(crate) pids: Vec<u32>,
    running: Running,
}

enum Running {
    Quorate(Box<Members>),
    Etcd(RunningStore),
}

impl<'a> Kind<'a> {
    /// Quorate, and both variants of etcd if there is a binary.
    pub(crate) fn all(etcd: Option<&'a Path>) -> Vec<Self> {
        let peers = etcd
            .into_iter()
            .flat_map(|etcd| [Self::Etcd(etcd), Self::EtcdPeerTls(etcd)]);
        std::iter::once(Self::Quorate).chain(peers).collect()
    }

    /// The store's name in results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Quorate => OURS,
            Self::Etcd(_) => "etcd",
            Self::EtcdPeerTls(_) => "etcd, peer TLS",
        }
    }

    /// Starts an empty store on loopback, and waits until it has a leader.
    pub(crate) fn start(self, members: u16) -> anyhow::Result<Store<'a>> {
        let running = match self {
            Self::Quorate => {
                let setup = Setup::kv()
                    .members(members.into())
                    .options(json!({"storageBytesMax": QUOTA_BYTES}));
                Running::Quorate(Box::new(Members::start(&setup)?))
            }
            Self::Etcd(program) => Running::Etcd(RunningStore::etcd(program, members)?),
            Self::EtcdPeerTls(program) => Running::Etcd(RunningStore::etcd_with_peer_tls(program, members)?),
        };
        let (leader, members, pids) = match &running {
            Running::Quorate(group) => (group.port(), group.member_ports(), group.pids()),
            Running::Etcd(etcd) => (etcd.leader, etcd.members.clone(), etcd.pids.clone()),
        };
        Ok(Store {
            kind: self,
            leader,
            members,
            pids,
            running,
        })
    }
}

impl Store<'_> {
    /// The port and the process ID of a member that does not lead.
    pub(crate) fn follower(&self) -> anyhow::Result<(u16, u32)> {
        let leader = match &self.running {
            Running::Quorate(group) => self.members[group.ready()? - 1],
            Running::Etcd(_) => self.leader,
        };
        let mut members = self.members.iter().copied().zip(self.pids.iter().copied());
        members
            .find(|(port, _)| *port != leader)
            .context("the store has no follower")
    }

    /// Whether the member at this port has installed a snapshot from its leader.
    pub(crate) fn has_received_snapshot(&self, port: u16) -> anyhow::Result<bool> {
        Ok(match &self.running {
            Running::Quorate(group) => {
                let number = self.members.iter().take_while(|other| **other != port).count() + 1;
                std::fs::read_to_string(group.data(number).with_extension("log"))?
                    .contains("loaded the leader's snapshot")
            }
            Running::Etcd(_) => {
                let metrics = e2e::curl(format!("http://127.0.0.1:{port}/metrics")).text()?;
                metrics.contains("\netcd_network_snapshot_receive_success{")
            }
        })
    }

    /// Kills all members, and waits until they have ended.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        match &mut self.running {
            Running::Quorate(group) => group.kill_all(),
            Running::Etcd(etcd) => etcd.kill()?,
        }
        Ok(())
    }

    /// Starts killed members again, without waiting for them. `leader` and `pids` are out of date afterwards.
    pub(crate) fn launch(&mut self) -> anyhow::Result<()> {
        match &mut self.running {
            Running::Quorate(group) => group.revive(),
            Running::Etcd(etcd) => etcd.launch(),
        }
    }
}
