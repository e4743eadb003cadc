//! What a group owes its clients under some faults. This follows from the faults alone, never from the group's verdict.

use super::faults::{Effect, Fault};

/// A fault and its victim.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Hit {
    pub(super) fault: Fault,
    pub(super) victim: usize,
}

impl std::fmt::Debug for Hit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} on {}", self.fault, self.victim)
    }
}

/// Whether clients are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outlook {
    Serves,
    Down,
    Either,
}

/// A group, and the faults that have hit it, in their order.
pub(super) struct Quorum<'a> {
    pub(super) members: usize,
    pub(super) hits: &'a [Hit],
}

impl Quorum<'_> {
    /// The members that have intact disks, and can exchange messages with each other and with clients.
    pub(super) fn sound(&self) -> Vec<usize> {
        let spares = |hit: &Hit, member| match hit.fault.effect() {
            Effect::Harmless | Effect::Restarts | Effect::Rewinds => true,
            Effect::VictimAway | Effect::VictimForgets => member != hit.victim,
            Effect::OthersAway | Effect::Outage => member == hit.victim,
        };
        Vec::from_iter((1..=self.members).filter(|member| self.hits.iter().all(|hit| spares(hit, *member))))
    }

    pub(super) fn outlook(&self) -> Outlook {
        if self.sound().len() > self.members / 2 {
            Outlook::Serves
        } else if self
            .hits
            .last()
            .is_some_and(|hit| hit.fault.effect() == Effect::Outage)
        {
            Outlook::Down
        } else {
            Outlook::Either
        }
    }

    /// Whether an acknowledged write may have lost all its copies: Raft assumes that no voter forgets.
    pub(super) fn may_lose_writes(&self) -> bool {
        self.has(Effect::Rewinds) || (self.has(Effect::VictimForgets) && self.outlook() != Outlook::Serves)
    }

    /// Whether the group must recover without an administrator's decision, once all faults but `lasting` have ended.
    pub(super) fn recovers(&self, lasting: Option<Hit>) -> bool {
        let away = lasting.filter(|hit| hit.fault.effect() != Effect::Harmless);
        let forgets = |hit: &&Hit| hit.fault.effect() == Effect::VictimForgets || hit.fault == Fault::Gone;
        let mut lost = Vec::from_iter(
            self.hits
                .iter()
                .filter(forgets)
                .chain(&away)
                .map(|hit| hit.victim),
        );
        lost.sort_unstable();
        lost.dedup();
        // A restored group waits for all of its seeds.
        let lacks_seed =
            self.has(Effect::Rewinds) && self.hits.iter().any(|hit| hit.fault.outlives_restore());
        lost.len() <= (self.members - 1) / 2 && !lacks_seed
    }

    fn has(&self, effect: Effect) -> bool {
        self.hits.iter().any(|hit| hit.fault.effect() == effect)
    }
}

#[cfg(test)]
mod tests {
    use super::Fault::*;
    use super::Outlook::*;
    use super::*;

    #[test]
    fn group_owes_service_while_a_majority_is_sound_however_slow() {
        // Members, faults with their victims; outlook, may lose writes, recovers.
        let rows: [(usize, &[(Fault, usize)], _); 10] = [
            (
                3,
                &[(SlowDisk, 1), (SlowLink, 2), (Power, 3)],
                (Serves, false, true),
            ),
            (3, &[(Power, 1), (LostDisk, 1)], (Serves, false, true)),
            (3, &[(Power, 1), (FullDisk, 2)], (Either, false, true)),
            (5, &[(Power, 1), (FullDisk, 2)], (Serves, false, true)),
            (3, &[(OldDisk, 1), (Power, 2)], (Either, true, true)),
            (3, &[(LostDisk, 1), (Gone, 2)], (Either, true, false)),
            (3, &[(Blackout, 1)], (Down, false, true)),
            (3, &[(Blackout, 1), (RestartAll, 1)], (Either, false, true)),
            (3, &[(WrongSecret, 1), (Replay, 1)], (Serves, true, true)),
            (3, &[(PeerCable, 1), (Replay, 1)], (Serves, true, false)),
        ];
        for (members, faults, expected) in rows {
            let hits = Vec::from_iter(faults.iter().map(|&(fault, victim)| Hit { fault, victim }));
            let quorum = Quorum { members, hits: &hits };
            let found = (quorum.outlook(), quorum.may_lose_writes(), quorum.recovers(None));
            assert_eq!(found, expected, "{hits:?}");
        }
    }
}
