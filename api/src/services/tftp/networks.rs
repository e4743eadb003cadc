//! Validation of the client CIDRs in name and upload rules.

use std::net::IpAddr;

/// Checks the networks of a rule; the error says what is wrong.
pub(super) fn validate(networks: &[String]) -> Result<(), String> {
    if networks.len() > NETWORKS_MAX {
        return Err(format!(
            "{} networks are given: at most {NETWORKS_MAX} are allowed",
            networks.len()
        ));
    }
    match networks
        .iter()
        .find(|network| !is_network(network.strip_prefix('!').unwrap_or(network)))
    {
        Some(wrong) => Err(format!(
            "`{}` is not a network like `192.0.2.0/24`",
            wrong.escape_debug()
        )),
        None => Ok(()),
    }
}

fn is_network(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else {
        return false;
    };
    let bits_max = match address.parse() {
        Ok(IpAddr::V4(_)) => 32,
        Ok(IpAddr::V6(_)) => 128,
        Err(_) => return false,
    };
    bits.parse::<u8>().is_ok_and(|bits| bits <= bits_max)
}

/// Maximum number of networks of one rule.
const NETWORKS_MAX: usize = 64;
