//! Carries transactions out: first everything is checked, then everything is done.

use std::collections::VecDeque;

use replication::LogTime;

use super::{Allowance, Declined, Delete, Found, Pair, Put, Range, Span, Step, StepDone, Txn, TxnDone};
use crate::{Key, KvState, Lifetime, Origin, Outcome};

/// What is found out before a transaction changes anything, in the order of its steps.
struct Decided {
    /// Whether the comparisons of each transaction hold.
    branches: VecDeque<bool>,
    /// What the ranges with a revision find. The transaction's own changes may push that revision out of the history.
    past: VecDeque<Found>,
    /// What the steps may still gather.
    allowance: Allowance,
}

impl KvState {
    /// Carries a transaction out. Its changes make one revision, and do not depend on how much of its reads is gathered.
    pub(crate) fn carry_out(&mut self, at: LogTime, txn: Txn) -> Outcome {
        let mut decided = Decided {
            branches: VecDeque::new(),
            past: VecDeque::new(),
            allowance: self.allowance(),
        };
        if let Err(declined) = self.decide(&txn, &mut decided) {
            return Outcome::Declined(declined);
        }
        let done = self.together(|state| state.run(at, txn, &mut decided));
        let revision = self.revision;
        let outcome = Outcome::Txn { done, revision };
        match decided.allowance.is_exceeded() {
            true => outcome.withheld(at.index),
            false => outcome,
        }
    }

    /// Answers a transaction that changes nothing. [`KvState::response_bytes`] tells beforehand how large the response is.
    ///
    /// # Errors
    /// When it reads a revision that is not kept any more, or lies in the future.
    ///
    /// # Panics
    /// When the transaction changes something: ask [`Txn::only_reads`] before.
    pub fn answer_txn(&self, txn: &Txn) -> Result<TxnDone, Declined> {
        let holds = txn.compare.iter().all(|one| self.compares(one));
        let steps = if holds { &txn.then } else { &txn.otherwise };
        let answer = |step: &Step| match step {
            Step::Range(range) => self.find(range).map(StepDone::Range),
            Step::Txn(txn) => self.answer_txn(txn).map(StepDone::Txn),
            Step::Put(_) | Step::Delete(_) => panic!("a transaction that only reads was expected"),
        };
        let steps = steps.iter().map(answer).collect::<Result<_, _>>()?;
        Ok(TxnDone { holds, steps })
    }

    /// Decides which branch each transaction takes, inner ones after the outer one, and whether all of their steps can be
    /// done.
    fn decide(&self, txn: &Txn, decided: &mut Decided) -> Result<(), Declined> {
        let holds = txn.compare.iter().all(|one| self.compares(one));
        decided.branches.push_back(holds);
        for step in if holds { &txn.then } else { &txn.otherwise } {
            match step {
                Step::Range(range) if range.revision > 0 => {
                    self.check_revision(range.revision)?;
                    let found = decided.allowance.gather(|most| self.find_at_most(range, most));
                    decided.past.push_back(found);
                }
                Step::Put(put) => {
                    let keeps = put.value.is_none() || put.lease.is_none();
                    if keeps && !self.items.contains_key(&*put.key) {
                        return Err(Declined::NoKey);
                    }
                    if put
                        .lease
                        .is_some_and(|lease| lease != 0 && !self.leases.has(lease))
                    {
                        return Err(Declined::NoLease);
                    }
                }
                Step::Range(_) | Step::Delete(_) => {}
                Step::Txn(txn) => self.decide(txn, decided)?,
            }
        }
        Ok(())
    }

    /// Does what [`KvState::decide`] has decided.
    fn run(&mut self, at: LogTime, txn: Txn, decided: &mut Decided) -> TxnDone {
        let holds = decided.branches.pop_front().unwrap_or_default();
        let steps = if holds { txn.then } else { txn.otherwise };
        let mut done = Vec::with_capacity(steps.len());
        for step in steps {
            done.push(match step {
                Step::Range(range) => StepDone::Range(self.found(&range, decided)),
                Step::Put(put) => self.store(at, put, &mut decided.allowance),
                Step::Delete(delete) => self.remove(&delete, &mut decided.allowance),
                Step::Txn(txn) => StepDone::Txn(self.run(at, *txn, decided)),
            });
        }
        TxnDone { holds, steps: done }
    }

    fn found(&self, range: &Range, decided: &mut Decided) -> Found {
        match range.revision {
            0 => decided.allowance.gather(|most| self.find_at_most(range, most)),
            _ => decided.past.pop_front().unwrap_or_default(),
        }
    }

    /// What the keys of a span hold before a step changes them.
    fn previous(&self, span: Span, allowance: &mut Allowance) -> Vec<Pair> {
        allowance
            .gather(|most| self.find_at_most(&Range::now(span), most))
            .pairs
    }

    fn store(&mut self, at: LogTime, put: Put, allowance: &mut Allowance) -> StepDone {
        let previous = put
            .previous
            .then(|| self.previous(Span::one(put.key.clone()), allowance).pop());
        let value = put
            .value
            .or_else(|| self.get(&put.key).map(|item| item.value.clone()));
        let (key, value) = (put.key, value.unwrap_or_default());
        let origin = Origin::quorum(at);
        match put.lease {
            None => self.rewrite(key, value, origin),
            Some(0) => self.set(key, value, origin),
            Some(lease) => self.set_for(key, value, Lifetime::Lease(lease), origin, at),
        };
        StepDone::Put {
            previous: previous.flatten(),
        }
    }

    fn remove(&mut self, delete: &Delete, allowance: &mut Allowance) -> StepDone {
        let previous = match delete.previous {
            true => self.previous(delete.span.clone(), allowance),
            false => Vec::new(),
        };
        let keys = self.keys_in(&delete.span);
        let deleted = keys.len() as u64;
        for key in keys {
            self.delete(&key);
        }
        StepDone::Delete { deleted, previous }
    }

    fn keys_in(&self, span: &Span) -> Vec<Key> {
        let Some(bounds) = span.bounds() else {
            return Vec::new();
        };
        let keys = self.items.range::<[u8], _>(bounds);
        keys.map(|(key, _)| key.clone()).collect()
    }
}
