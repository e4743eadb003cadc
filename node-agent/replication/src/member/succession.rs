//! How a member came to lead, for people who ask why the leader changed.

use std::time::Duration;

use crate::contract::group::{NodeId, Succession};

/// What a member notes while others lead.
#[derive(Debug, Default)]
pub(crate) struct Past {
    former: Option<NodeId>,
    succession: Option<Succession>,
}

impl Past {
    /// Notes that another member leads.
    pub(crate) const fn led_by(&mut self, leader: NodeId) {
        self.former = Some(leader);
    }

    /// Notes that this member serves clients in `term`, so long after it was called by a leader. Only the first call in a term
    /// counts.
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

    /// How this member came to lead in `term`; none if it does not serve clients in it.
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
