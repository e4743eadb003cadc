//! The options with which an administrator decides which machine leads, and is notified of it.

use anyhow::ensure;
use replication::{Candidacy, DEFAULT_PRIORITY};
use serde_json::{Map, Value};

use super::Options;
use super::cache::Role;

/// A machine's settings for leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeadershipSettings {
    /// The priority, or that this is a witness.
    pub candidacy: Candidacy,
    /// A shell command that must succeed for this member to be eligible to lead.
    pub check_command: Option<String>,
    /// Run when the virtual IPs move.
    pub hooks: Hooks,
}

/// Shell commands that run when this machine gains or loses the virtual IPs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hooks {
    /// The command of `--on-address-gained`.
    pub gained: Option<String>,
    /// The command of `--on-address-lost`.
    pub lost: Option<String>,
}

impl LeadershipSettings {
    /// Validates the options.
    pub(super) fn chosen(options: &Options) -> anyhow::Result<Self> {
        let hooks = Hooks {
            gained: options.on_address_gained.clone(),
            lost: options.on_address_lost.clone(),
        };
        ensure!(options.priority != Some(0), "--priority must be from 1 to 255");
        ensure!(
            options.role != Some(Role::Cache)
                || (options.priority.is_none() && options.check_command.is_none()),
            "--priority and --check-command are for members: an edge cache never leads its group"
        );
        // A witness accepts the members' options and ignores them, so that all machines can share one file.
        Ok(match options.role {
            Some(Role::Witness) => Self {
                candidacy: Candidacy::Witness,
                check_command: None,
                hooks: Hooks::default(),
            },
            _ => Self {
                candidacy: Candidacy::Priority(options.priority.unwrap_or(DEFAULT_PRIORITY)),
                check_command: options.check_command.clone(),
                hooks,
            },
        })
    }
}

/// Removes the settings that a witness must not use from a configuration: it may be in another network, and has neither
/// the members' file sources nor their certificates.
pub(super) fn strip_for_witness(options: &mut Options, service: &mut Map<String, Value>) {
    (options.addresses, options.interface, options.virtual_mac) = (Vec::new(), None, false);
    for field in [
        "sources",
        "http",
        "tls",
        "clientCaFile",
        "clientCrlFile",
        "allowedClientHostnames",
        "metricsListen",
        "names",
        "mapFile",
        "usersFile",
        "tokensFile",
    ] {
        service.remove(field);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witness_drops_the_client_ca_with_the_certificate() {
        let mut service =
            Map::from_iter(["kind", "tls", "clientCaFile"].map(|field| (field.to_owned(), Value::Null)));
        strip_for_witness(&mut Options::default(), &mut service);
        assert_eq!(Vec::from_iter(service.keys()), ["kind"]);
    }
}
