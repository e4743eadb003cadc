//! A member's settings for timing, mTLS and seed addresses.

use std::path::PathBuf;

/// Election timers, as named profiles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Timing {
    /// Heartbeat 30 ms, election after 100 to 200 ms beyond the lease of 200 ms.
    #[default]
    Lan,
    /// Heartbeat 100 ms, election after 300 to 600 ms beyond the lease of 600 ms.
    Edge,
}

/// PEM files for mutual TLS between peers. New connections use changed files within seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTls {
    /// Certificate authorities; one of them signed every peer's certificate.
    pub ca_file: PathBuf,
    /// This member's certificate chain.
    pub cert_file: PathBuf,
    /// Private key of that certificate.
    pub key_file: PathBuf,
    /// The name that every peer's certificate carries.
    pub server_name: String,
    /// Whether peers without certificates are let in and called, too.
    pub optional: bool,
}

/// The addresses at which members look for their group: `host:port` of peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seeds(Vec<String>);

impl Seeds {
    /// The most seeds. All of them vote, and each commit waits for a majority.
    pub const MAX: usize = 7;

    /// Takes addresses in any order. All founders of a group need the same ones.
    ///
    /// # Errors
    /// When there are none or too many, or one is there twice.
    pub fn try_new(mut addresses: Vec<String>) -> Result<Self, String> {
        addresses.sort();
        if addresses.is_empty() || addresses.len() > Self::MAX {
            return Err(format!(
                "{} seeds: name 1 to {}, three for most groups",
                addresses.len(),
                Self::MAX
            ));
        }
        match addresses.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("the seed {} is there twice", pair[0])),
            None => Ok(Self(addresses)),
        }
    }

    /// In ascending order.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_the_same_in_any_order() {
        let seeds = |all: &[&str]| Seeds::try_new(all.iter().map(ToString::to_string).collect());
        assert_eq!(seeds(&["b:1", "a:1"]), seeds(&["a:1", "b:1"]));
        assert!(
            seeds(&["b:1", "a:1", "b:1"])
                .unwrap_err()
                .contains("b:1 is there twice")
        );
        assert!(seeds(&[]).is_err());
        assert!(
            seeds(&["1", "2", "3", "4", "5", "6", "7", "8"])
                .unwrap_err()
                .contains("8 seeds")
        );
    }
}
