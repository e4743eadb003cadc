//! A member's settings for timing, mTLS and seed addresses.

use std::path::PathBuf;

/// Named profiles for the heartbeat interval and the election timeout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Timing {
    /// Heartbeats every 30 ms. An election starts 100 to 200 ms after the leader's lease of 200 ms has expired.
    #[default]
    Lan,
    /// Heartbeats every 100 ms. An election starts 300 to 600 ms after the leader's lease of 600 ms has expired.
    Edge,
}

/// PEM files for mutual TLS between peers. New connections use changed files within seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTls {
    /// The trusted CAs. One of them must have signed each peer's certificate.
    pub ca_file: PathBuf,
    /// This member's certificate chain.
    pub cert_file: PathBuf,
    /// Private key of that certificate.
    pub key_file: PathBuf,
    /// The name that every peer's certificate carries.
    pub server_name: String,
    /// Whether to also accept and open plaintext connections, for peers that have no certificate yet.
    pub optional: bool,
}

/// The seed addresses (`host:port` of peer ports) at which members look for their group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seeds(Vec<String>);

impl Seeds {
    /// Maximum number of seeds. All seeds vote, and each commit waits for a majority of them.
    pub const MAX: usize = 7;

    /// Accepts the addresses in any order. All initial members of a group need the same set.
    ///
    /// # Errors
    /// When the list is empty, too long, or contains a duplicate.
    pub fn try_new(mut addresses: Vec<String>) -> Result<Self, String> {
        addresses.sort();
        if addresses.is_empty() || addresses.len() > Self::MAX {
            return Err(format!(
                "{} seeds were given, but 1 to {} are allowed; most groups use three",
                addresses.len(),
                Self::MAX
            ));
        }
        match addresses.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("the seed {} is listed twice", pair[0])),
            None => Ok(Self(addresses)),
        }
    }

    /// The addresses, sorted.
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
                .contains("b:1 is listed twice")
        );
        assert!(seeds(&[]).is_err());
        assert!(
            seeds(&["1", "2", "3", "4", "5", "6", "7", "8"])
                .unwrap_err()
                .contains("8 seeds")
        );
    }
}
