//! Records how a member became the leader, so that the status can explain a change of leader.

use std::time::Duration;

use crate::contract::group::{NodeId, Succession};

/// The previous leader, and this member's last takeover.
#[derive(Debug, Default)]
pub(crate) struct LeaderHistory {
    former: Option<NodeId>,
    succession: Option<Succession>,
}

impl LeaderHistory {
    /// Records that another member is the leader.
    pub(crate) const fn led_by(&mut self, leader: NodeId) {
        self.former = Some(leader);
    }

    /// Records that this member has started to serve clients in `term`, `pause` after the previous leader's last RPC.
    /// Only the first call in a term has an effect.
    pub(crate) fn serves(&mut self, term: u64, handed_over: bool, pause: Duration) {
        if self.of(term).is_none() {
            self.succession = Some(Succession {
                term,
                former: self.former.take(),
                handed_over,
                pause,
            });
        }
    }

    /// How this member became the leader of `term`; `None` if it has not served clients in that term.
    pub(crate) fn of(&self, term: u64) -> Option<Succession> {
        self.succession.filter(|succession| succession.term == term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_leader_is_reported_for_the_following_term() {
        let mut leader_history = LeaderHistory::default();
        leader_history.led_by(2);
        leader_history.led_by(3);
        leader_history.serves(7, true, Duration::from_millis(40));
        leader_history.serves(7, false, Duration::from_secs(9));
        let first = leader_history.of(7).unwrap();
        assert_eq!(
            (first.former, first.handed_over, first.pause.as_millis()),
            (Some(3), true, 40)
        );
        leader_history.serves(9, false, Duration::from_secs(60));
        assert_eq!(leader_history.of(9).unwrap().former, None, "it led last itself");
        assert_eq!(leader_history.of(7), None);
    }
}
