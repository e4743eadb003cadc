//! The service of a local group, with its options.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use member::service::local::LocalMember;
use operator_api::config::{ServiceKind, ServiceSettings};
use serde_json::{Map, Value};

use super::flags::local;
use super::layout::MemberLayout;

/// A service and its resolved options.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub kind: ServiceKind,
    /// The address where the leader serves clients.
    pub client: SocketAddr,
    /// Whether the members were given a socket for HTTP clients.
    pub has_web: bool,
    /// The directory of `--tftp-root`, if any.
    pub root: Option<PathBuf>,
    /// The service-specific options.
    pub own: Map<String, Value>,
    /// The file with the key that encrypts the hub's passwords.
    pub password_key_file: PathBuf,
}

impl Service {
    /// The service's part of one member's configuration.
    pub(crate) fn config(&self, slot: &MemberLayout) -> anyhow::Result<ServiceSettings> {
        let member = LocalMember {
            leader: self.client,
            own: slot.own_client,
            web: self.has_web.then_some(self.client),
            chosen: &self.own,
            root: self.root.as_deref(),
            password_key_file: &self.password_key_file,
        };
        local(self.kind)?.config(self.kind, &member)
    }

    /// A hint on how to try the service. `details` are the service's parts of the members' statuses.
    pub(crate) fn try_it(&self, details: &[&Value]) -> String {
        let mut at = self.client;
        if at.ip().is_unspecified() {
            at.set_ip(match at {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        local(self.kind)
            .map(|local| local.try_it(at, details))
            .unwrap_or_default()
    }
}
