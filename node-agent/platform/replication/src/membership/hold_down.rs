//! Keeps a member from leading again right after it has failed as the leader. Otherwise its priority would bring leadership
//! back, and the virtual IP would flap.

use std::time::Duration;

use tokio::time::Instant;
use tracing::info;

use crate::contract::eligibility::Rank;

/// The first hold-down. Each further failure doubles the time.
const HOLD_DOWN_MIN: Duration = Duration::from_secs(30);
/// The longest hold-down. A member that has not failed for this long starts with [`HOLD_DOWN_MIN`] again.
pub(super) const HOLD_DOWN_MAX: Duration = Duration::from_secs(600);
/// After a pause of the whole host, the followers' reports of it arrive within this time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(1);

/// The time for which a member avoids leadership. Faults such as an occupied client port disappear when it follows.
#[derive(Debug, Default)]
pub(super) struct HoldDown {
    lasts: bool,
    /// The length and the end of the latest hold-down.
    last: Option<(Duration, Instant)>,
}

impl HoldDown {
    /// Starts a hold-down, and returns its length.
    pub(super) fn begin(&mut self, now: Instant) -> Duration {
        let recent = self.last.filter(|(_, end)| now < *end + HOLD_DOWN_MAX);
        let length = recent.map_or(HOLD_DOWN_MIN, |(length, _)| (length * 2).min(HOLD_DOWN_MAX));
        (self.lasts, self.last) = (true, Some((length, now + length)));
        length
    }

    /// Makes a running hold-down last for its whole length after `fault`.
    fn extend(&mut self, fault: Instant) {
        if let Some((length, end)) = self.last.as_mut().filter(|_| self.lasts) {
            *end = (*end).max(fault + *length);
        }
    }

    pub(super) fn until(&self) -> Option<Instant> {
        self.last.filter(|_| self.lasts).map(|(_, end)| end)
    }

    /// Ends a hold-down whose time is over, and returns whether it did.
    pub(super) fn ends(&mut self, now: Instant) -> bool {
        let ends = self.until().is_some_and(|until| until <= now);
        self.lasts &= !ends;
        ends
    }
}

/// The term that a member leads.
#[derive(Debug, Clone, Copy)]
pub(super) struct Office {
    pub(super) term: u64,
    pub(super) has_lease: bool,
}

/// What a member's own pauses mean for its rank. Unlike other faults of a leader, they stay visible when it follows. So it is
/// unable only while they continue, and then merely comes last until it has not paused for a whole hold-down.
#[derive(Debug, Default)]
pub(super) struct Pausing {
    hold_down: HoldDown,
    /// On a leader: its term, and when it last had a valid lease in it, or else when it was elected. A pause has ended that
    /// term if no lease has followed, however late the member learns of it, and even if it leads again by then.
    confirmed: Option<(u64, Instant)>,
    holds_back_since: Option<Instant>,
    has_given_up: bool,
}

impl Pausing {
    /// Records whether the other voters would be quicker without this leader.
    pub(super) fn sample(&mut self, holds_group_back: bool, now: Instant) {
        self.holds_back_since = holds_group_back.then(|| self.holds_back_since.unwrap_or(now));
        self.has_given_up |= self
            .holds_back_since
            .is_some_and(|since| now - since >= GIVE_UP_AFTER);
    }

    /// The best rank that the member may have now. `paused` is the end of its last pause.
    pub(super) fn ceiling(
        &mut self,
        office: Option<Office>,
        paused: Option<Instant>,
        keeps_pausing: bool,
        now: Instant,
    ) -> Rank {
        if let Some(paused) = paused {
            self.hold_down.extend(paused);
        }
        self.hold_down.ends(now);
        let term = office.map(|office| office.term);
        let ended = self.confirmed.take_if(|(led, _)| Some(*led) != term);
        if ended.is_some_and(|(_, confirmed)| self.has_given_up || paused > Some(confirmed)) {
            let steady_for = self.hold_down.begin(now);
            info!(
                ?steady_for,
                "this member has lost leadership by pausing, and its priority counts again once it runs steadily"
            );
        }
        if let Some(office) = office.filter(|office| office.has_lease || self.confirmed.is_none()) {
            self.confirmed = Some((office.term, now));
        }
        self.has_given_up &= keeps_pausing;
        self.holds_back_since.take_if(|_| ended.is_some());
        match (self.has_given_up, self.hold_down.lasts && office.is_none()) {
            (true, _) => Rank::Unable,
            (false, true) => Rank::LAST,
            (false, false) => Rank::FIRST,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn leading(term: u64, has_lease: bool) -> Option<Office> {
        Some(Office { term, has_lease })
    }

    #[test]
    fn hold_down_doubles_up_to_its_limit_and_is_forgotten() {
        let (mut now, mut hold_down) = (Instant::now(), HoldDown::default());
        let lengths = [0, 0, 0, 0, 0, 0, 0, 600].map(|pause| {
            now += Duration::from_secs(pause);
            let length = hold_down.begin(now);
            now += length;
            length.as_secs()
        });
        assert_eq!(lengths, [30, 60, 120, 240, 480, 600, 600, 30]);
    }

    /// How many terms a preferred member loses in an hour, if it pauses every `period` seconds and leads whenever it may.
    fn terms_lost(period: u64) -> usize {
        let (start, mut pausing, mut leads) = (Instant::now(), Pausing::default(), true);
        let at = |second| start + Duration::from_secs(second);
        pausing.ceiling(leading(1, false), None, false, start);
        let losses = (1..=3600).filter(|second| {
            let loses = leads && (second - 1) % period == 0;
            let paused = Some(at(second - (second - 1) % period));
            let office = leading(1, true).filter(|_| leads && !loses);
            leads = pausing.ceiling(office, paused, false, at(*second)) == Rank::FIRST;
            loses
        });
        losses.count()
    }

    #[test]
    fn preferred_member_that_pauses_periodically_stops_taking_leadership_back() {
        assert_eq!([13, 29, 45, 100, 400].map(terms_lost), [1, 1, 2, 3, 5]);
    }

    #[test]
    fn member_that_gave_up_is_unable_only_while_it_keeps_pausing() {
        let (start, mut pausing) = (Instant::now(), Pausing::default());
        pausing.sample(true, start);
        assert_eq!(
            pausing.ceiling(leading(1, true), Some(start), true, start),
            Rank::FIRST
        );
        pausing.sample(true, start + GIVE_UP_AFTER);
        let ranks =
            [(2, true), (14, true), (16, false), (20, true), (32, false)].map(|(second, keeps_pausing)| {
                pausing.ceiling(
                    None,
                    Some(start),
                    keeps_pausing,
                    start + Duration::from_secs(second),
                )
            });
        assert_eq!(
            ranks,
            [Rank::Unable, Rank::Unable, Rank::LAST, Rank::LAST, Rank::FIRST]
        );
    }

    /// A member only samples its role. This tries every subset of the states that it passes between a pause and its next time
    /// as a follower, at any pace.
    #[test]
    fn former_leader_comes_last_exactly_if_a_pause_has_ended_its_term_whichever_states_it_sees() {
        let later = [None, leading(3, false), leading(3, true)];
        for has_lease_again in [false, true] {
            for (seen, step) in (0..16).flat_map(|seen| [(seen, 0), (seen, 1), (seen, 5)]) {
                let (start, mut pausing) = (Instant::now(), Pausing::default());
                pausing.ceiling(leading(1, true), None, false, start);
                let is_seen = |place: u32| seen >> place & 1 == 1;
                let own = [(is_seen(3), false), (has_lease_again, true)].into_iter();
                let own = own.filter_map(|(is_seen, has_lease)| is_seen.then_some(leading(1, has_lease)));
                let later = (0..)
                    .zip(later)
                    .filter_map(|(place, state)| is_seen(place).then_some(state));
                let (resumed, mut rank) = (start + Duration::from_secs(2), None);
                for (number, office) in (0..).zip(own.chain(later).chain([None])) {
                    let now = resumed + Duration::from_secs(number * step);
                    rank = Some(pausing.ceiling(office, Some(resumed), false, now));
                }
                let expected = if has_lease_again { Rank::FIRST } else { Rank::LAST };
                assert_eq!(rank, Some(expected), "{seen:04b}, every {step} s");
            }
        }
    }
}
