//! Decides whether the members agree on their credentials. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::keyring::Fingerprint;

/// How long all members must have agreed before the leader rotates. By then each accepts the new credentials.
const AGREED_FOR: Duration = Duration::from_secs(3);
/// The same if a member is unreachable. The rotation locks it out, so it must not be merely slow.
const AGREED_WITHOUT_ONE_FOR: Duration = Duration::from_secs(15);

/// What a member tells the others about its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReport {
    pub(super) active: Fingerprint,
    pub(super) wanted: Fingerprint,
}

/// Another member, as this one sees it.
#[derive(Debug)]
pub struct PeerKeys {
    /// The member's name.
    pub name: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it responds to this member.
    pub is_reachable: bool,
    /// `None` if it is unreachable or starting.
    pub report: Option<KeyReport>,
}

/// How long the agreement on `wanted` must last before the leader rotates, or else whom it waits for.
pub(super) fn agreement(wanted: &Fingerprint, peers: &[PeerKeys]) -> Result<Duration, String> {
    let (agreeing, others): (Vec<_>, Vec<_>) = peers.iter().partition(|peer| {
        peer.report
            .as_ref()
            .is_some_and(|report| report.wanted.matches(wanted))
    });
    let voters = |peers: &[&PeerKeys]| peers.iter().filter(|peer| peer.is_voter).count();
    if others.is_empty() {
        Ok(AGREED_FOR)
    } else if others.iter().all(|peer| !peer.is_reachable) && 1 + voters(&agreeing) > voters(&others) {
        Ok(AGREED_WITHOUT_ONE_FOR)
    } else {
        Err(Vec::from_iter(others.iter().map(|peer| peer.name.as_str())).join(", "))
    }
}

/// Whether a reachable member has other credentials in force than `active`.
pub(super) fn is_any_behind(active: &Fingerprint, peers: &[PeerKeys]) -> bool {
    peers
        .iter()
        .filter_map(|peer| peer.report.as_ref())
        .any(|report| !report.active.matches(active))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_needs_every_reachable_member_and_a_quorum() {
        let of = |text: &str| Fingerprint {
            access: text.to_owned(),
            password_key: None,
        };
        let peer = |state: &str| PeerKeys {
            name: state.to_owned(),
            is_voter: true,
            is_reachable: state != "down",
            report: matches!(state, "old" | "new").then(|| KeyReport {
                active: of("old"),
                wanted: of(state),
            }),
        };
        for (peers, expected) in [
            ("new new", Ok(AGREED_FOR)),
            ("new down", Ok(AGREED_WITHOUT_ONE_FOR)),
            ("new old", Err("old")),
            ("new outdated", Err("outdated")),
            ("down", Err("down")),
            ("new down down", Err("down, down")),
        ] {
            let found = agreement(&of("new"), &Vec::from_iter(peers.split(' ').map(peer)));
            assert_eq!(found, expected.map_err(str::to_owned), "{peers}");
        }
    }
}
