//! The events of each key, so that a read at an old revision visits only its own keys. It is not stored.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::keyspace::{Tree, TreeIter};
use crate::{Key, Span};

/// The numbers of each key's events in the [`EventLog`](super::EventLog). It may still list events that the log has dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Versions(Tree<Numbers>);

/// Event numbers in rising order. Most keys have one.
#[derive(Debug, Clone)]
pub(crate) enum Numbers {
    One(u64),
    Many(Arc<VecDeque<u64>>),
}

impl Versions {
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Numbers> {
        self.0.get(key)
    }

    pub(crate) fn range(&self, span: &Span) -> TreeIter<'_, Numbers> {
        self.0.range(span)
    }

    /// Lists a key's newest event.
    pub(crate) fn add(&mut self, key: Key, number: u64) {
        self.0.upsert(key, |earlier| {
            // The list is moved out, so that it has no second owner and need not be copied.
            match earlier.map(|earlier| std::mem::replace(earlier, Numbers::One(0))) {
                None => Numbers::One(number),
                Some(Numbers::One(first)) => Numbers::Many(Arc::new([first, number].into())),
                Some(Numbers::Many(mut all)) => {
                    Arc::make_mut(&mut all).push_back(number);
                    Numbers::Many(all)
                }
            }
        });
    }

    /// Unlists a key's events with a number below `end`.
    pub(crate) fn forget(&mut self, key: &[u8], end: u64) {
        let Some((key, mut numbers)) = self.0.remove(key).filter(|(_, numbers)| numbers.last() >= end) else {
            return;
        };
        if let Numbers::Many(all) = &mut numbers {
            let all = Arc::make_mut(all);
            while all.pop_front_if(|number| *number < end).is_some() {}
            if all.len() < all.capacity() / 4 {
                all.shrink_to(2 * all.len());
            }
        }
        self.0.upsert(key, |_| numbers);
    }
}

impl Numbers {
    /// The lowest number that is at least `from`.
    pub(crate) fn first_from(&self, from: u64) -> Option<u64> {
        match self {
            Self::One(number) => Some(*number).filter(|number| *number >= from),
            Self::Many(all) => all.get(all.partition_point(|number| *number < from)).copied(),
        }
    }

    pub(crate) fn last(&self) -> u64 {
        match self {
            Self::One(number) => *number,
            Self::Many(all) => all.back().copied().unwrap_or_default(),
        }
    }
}
