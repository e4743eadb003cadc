//! Records how a member became the leader, so that the status can explain a change of leader.

use std::time::Duration;

use crate::contract::group::{NodeId, Succession};

/// The previous leader, and this member's last takeover.
#[derive(Debug, Default)]
pub(crate) struct Past {
    former: Option<NodeId>,
    succession: Option<Succession>,
}

impl Past {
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
    fn former_leader_is_told_in_the_term_that_follows_it() {
        let mut past = Past::default();
        past.led_by(2);
        past.led_by(3);
        past.serves(7, true, Duration::from_millis(40));
        past.serves(7, false, Duration::from_secs(9));
        let first = past.of(7).unwrap();
        assert_eq!(
            (first.former, first.handed_over, first.pause.as_millis()),
            (Some(3), true, 40)
        );
        past.serves(9, false, Duration::from_secs(60));
        assert_eq!(past.of(9).unwrap().former, None, "it led last itself");
        assert_eq!(past.of(7), None);
    }
}
