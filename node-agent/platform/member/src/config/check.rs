//! The checks of a configuration that need the service's code, or this machine's network interfaces.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use net::address::Addresses;
use operator_api::MemberConfig;

use super::effective::Effective;

/// Checks that the service could run a configuration: compiles its rules, and parses its files. Files that the group
/// does not store are skipped unless `reads_files` is set. Blocks.
pub type ServiceCheck = fn(&Effective, reads_files: bool) -> anyhow::Result<Checked>;

/// What is doubtful in a configuration that the service can run.
#[derive(Debug, Default)]
#[must_use]
pub struct Checked {
    /// A mistake that earlier versions accepted. A member starts with it and raises an alarm, but a change is refused.
    pub flaw: Option<String>,
}

impl Checked {
    /// Turns a flaw into an error.
    pub(crate) fn refuse_flaw(self) -> anyhow::Result<()> {
        self.flaw.map_or(Ok(()), |flaw| Err(anyhow!(flaw)))
    }
}

/// The configured virtual IPs, if any.
pub fn virtual_ips(config: &MemberConfig) -> anyhow::Result<Option<Addresses>> {
    if config.addresses.is_empty() {
        ensure!(
            !config.virtual_mac,
            "a virtual MAC address needs a virtual IP: set one with --address"
        );
        return Ok(None);
    }
    let addresses = Addresses::parse(&config.addresses, config.interface.clone());
    Ok(Some(
        addresses
            .context("field addresses")?
            .with_own_hardware(config.virtual_mac),
    ))
}

/// The configured virtual IPs, if any, after checking that this machine can hold them.
pub fn usable_virtual_ips(config: &MemberConfig) -> anyhow::Result<Option<Addresses>> {
    let addresses = virtual_ips(config)?;
    addresses
        .as_ref()
        .map_or(Ok(()), net::address::check)
        .context("field addresses")?;
    Ok(addresses)
}

/// The first of `addresses` that another host has. Blocks for half a second for each.
pub(super) fn first_taken<'a>(
    addresses: impl IntoIterator<Item = &'a String>,
    interface: Option<&String>,
) -> anyhow::Result<Option<&'a String>> {
    for address in addresses {
        let probed = Addresses::parse(std::slice::from_ref(address), interface.cloned())?;
        if net::address::is_claimed(&probed, PROBE_TIME)? {
            return Ok(Some(address));
        }
    }
    Ok(None)
}

/// How long another host has to respond to the probe for an address.
const PROBE_TIME: Duration = Duration::from_millis(500);
