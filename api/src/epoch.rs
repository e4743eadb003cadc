//! Leader epochs: fencing tokens for the leader's published address.

use std::fmt;
use std::str::FromStr;

/// Annotation on the leader's EndpointSlices that holds the [`LeaderEpoch`], to fence off former leaders. The epoch
/// never decreases: the admission policy rejects a lower one, and a leader does not overwrite an EndpointSlice whose
/// epoch is higher than its own.
pub const LEADER_EPOCH_ANNOTATION: &str = "quorate.dev/leader-epoch";

/// The field manager under which members write to the API server.
pub const AGENT_FIELD_MANAGER: &str = "quorate-agent";

/// Identifies one period of leadership. A later leader has a greater epoch; epochs compare by term, then by node id.
///
/// Formatted as `<term>.<node id>`. The term alone is not unique: in this Raft variant, a candidate with a higher node
/// id can supersede a leader of the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderEpoch {
    /// The Raft term.
    pub term: u64,
    /// The leader's node id.
    pub node_id: u64,
}

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.node_id)
    }
}

/// Error from parsing a malformed [`LeaderEpoch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotAnEpoch;

impl FromStr for LeaderEpoch {
    type Err = NotAnEpoch;

    fn from_str(text: &str) -> Result<Self, NotAnEpoch> {
        let (term, node_id) = text.split_once('.').ok_or(NotAnEpoch)?;
        let number = |digits: &str| digits.parse().map_err(|_| NotAnEpoch);
        Ok(Self {
            term: number(term)?,
            node_id: number(node_id)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(text: &str) -> LeaderEpoch {
        text.parse().unwrap()
    }

    #[test]
    fn epochs_are_compared_as_numbers() {
        assert!(epoch("10.3") > epoch("9.5"));
        assert!(epoch("9.5") > epoch("9.4"));
        assert!(epoch("9.10") > epoch("9.9"));
    }

    #[test]
    fn text_and_epoch_are_inverse() {
        assert_eq!(epoch("12.7").to_string(), "12.7");
        for wrong in ["", "1", "1.", ".1", "1.2.3", "a.1", "-1.1", "1.1 "] {
            assert_eq!(wrong.parse::<LeaderEpoch>(), Err(NotAnEpoch), "{wrong}");
        }
    }
}
