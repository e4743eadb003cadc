//! The search for an order: depth first over configurations, none of which is visited twice.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::prepare::{ABSENT, Event, Prepared, Step, Value};

/// Number of configurations visited between two checks of the time limit.
const STEPS_PER_LOOK: u64 = 1024;

/// What the search found.
#[derive(Debug)]
pub(crate) struct SearchResult {
    pub(crate) verdict: Verdict,
    pub(crate) steps: u64,
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Legal,
    Illegal(DeadEnd),
    OutOfTime,
}

/// The longest valid order, and what blocks it.
#[derive(Debug)]
pub(crate) struct DeadEnd {
    /// The operations that took effect, in order (as values of [`Event::index`]).
    pub(crate) order: Vec<usize>,
    /// The value that is there after `order`.
    pub(crate) value: Value,
    /// The operations of which one would have to come next, although none can.
    pub(crate) stuck: Vec<usize>,
}

/// Which operations have acted, and the value that is there now.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    /// All answered operations before this one have acted.
    low: u32,
    /// Answered operations after `low` that have acted, too (ascending).
    above: Vec<u32>,
    /// Operations of unknown outcome that have acted (ascending).
    open: Vec<u32>,
    value: Value,
}

impl Configuration {
    fn answered(&self) -> usize {
        self.low as usize + self.above.len()
    }

    /// How far the order goes. Of two orders with as many answered operations, the one with fewer guesses
    /// about unknown outcomes goes further.
    fn distance(&self) -> (usize, Reverse<usize>) {
        (self.answered(), Reverse(self.open.len()))
    }

    fn with_answered(&self, number: u32, value: Value) -> Self {
        let mut next = self.clone();
        next.value = value;
        let place = next.above.partition_point(|other| *other < number);
        next.above.insert(place, number);
        let full = next.above.iter().zip(next.low..).take_while(|(a, b)| *a == b);
        let full = full.count();
        next.above.drain(..full);
        next.low += u32::try_from(full).expect("fewer than 2^32 operations");
        next
    }

    fn with_open(&self, number: u32, value: Value) -> Self {
        let mut next = self.clone();
        next.value = value;
        let place = next.open.partition_point(|other| *other < number);
        next.open.insert(place, number);
        next
    }
}

/// A configuration to visit, and how it was reached.
struct Frontier {
    configuration: Configuration,
    /// The index of its predecessor in the trail.
    parent: usize,
    /// The index of the operation that led here.
    acted: usize,
}

/// Searches for an order of the operations that explains every response.
pub(crate) fn search(prepared: &Prepared, mut out_of_time: impl FnMut() -> bool) -> SearchResult {
    let mut visited = BTreeSet::new();
    // How each visited configuration was reached: (predecessor, operation).
    let mut trail: Vec<(usize, usize)> = Vec::new();
    let mut furthest: Option<(usize, Configuration)> = None;
    let mut steps = 0;
    let mut waiting = vec![Frontier {
        configuration: Configuration {
            low: 0,
            above: Vec::new(),
            open: Vec::new(),
            value: ABSENT,
        },
        parent: usize::MAX,
        acted: usize::MAX,
    }];
    while let Some(Frontier {
        configuration,
        parent,
        acted,
    }) = waiting.pop()
    {
        if configuration.answered() == prepared.answered.len() {
            return SearchResult {
                verdict: Verdict::Legal,
                steps,
            };
        }
        if steps % STEPS_PER_LOOK == STEPS_PER_LOOK - 1 && out_of_time() {
            return SearchResult {
                verdict: Verdict::OutOfTime,
                steps,
            };
        }
        if !visited.insert(configuration.clone()) {
            continue;
        }
        steps += 1;
        let here = trail.len();
        trail.push((parent, acted));
        if furthest
            .as_ref()
            .is_none_or(|(_, other)| configuration.distance() > other.distance())
        {
            furthest = Some((here, configuration.clone()));
        }
        Candidates::of(prepared, &configuration).follow(prepared, &configuration, |configuration, acted| {
            waiting.push(Frontier {
                configuration,
                parent: here,
                acted,
            });
        });
    }
    let (place, configuration) = furthest.expect("the first configuration was visited");
    SearchResult {
        verdict: Verdict::Illegal(DeadEnd {
            order: order(&trail, place),
            value: configuration.value,
            stuck: Candidates::of(prepared, &configuration)
                .answered
                .into_iter()
                .map(|number| prepared.answered[number as usize].index)
                .collect(),
        }),
        steps,
    }
}

/// The operations that may come next: all that were called before the earliest pending one returned.
struct Candidates {
    /// Operations that were answered, sorted by the time of their return.
    answered: Vec<u32>,
    first_return: u64,
}

impl Candidates {
    fn of(prepared: &Prepared, configuration: &Configuration) -> Self {
        let mut first_return = u64::MAX;
        let mut answered = Vec::new();
        let mut above = configuration.above.iter().peekable();
        for (event, number) in prepared.answered[configuration.low as usize..]
            .iter()
            .zip(configuration.low..)
        {
            // Operations that touch at one instant may act in either order.
            if event.called > first_return {
                break;
            }
            if above.next_if_eq(&&number).is_none() {
                first_return = first_return.min(event.returned);
                answered.push(number);
            }
        }
        answered.sort_by_key(|number| prepared.answered[*number as usize].returned);
        Self {
            answered,
            first_return,
        }
    }

    /// Calls `push` with every configuration worth visiting. The last one pushed is visited first.
    fn follow(self, prepared: &Prepared, from: &Configuration, mut push: impl FnMut(Configuration, usize)) {
        let answered = |number: &u32| prepared.answered[*number as usize];
        // A read that can take effect now is taken at once, because it changes nothing.
        let read = self.answered.iter().find(|number| {
            let step = answered(number).step;
            step.is_read() && step.act(from.value).is_some()
        });
        if let Some(number) = read {
            push(from.with_answered(*number, from.value), answered(number).index);
            return;
        }
        // Guesses about unknown outcomes come last. Among equal operations, the earliest call goes first.
        let mut tried: Vec<Step> = Vec::new();
        let mut guesses: Vec<(u32, Event, Value)> = Vec::new();
        for (event, number) in prepared.open.iter().zip(0..) {
            if event.called > self.first_return {
                break;
            }
            let acted = from.open.binary_search(&number).is_ok();
            if acted || tried.contains(&event.step) {
                continue;
            }
            tried.push(event.step);
            if let Some(value) = event.step.act(from.value).filter(|value| *value != from.value) {
                guesses.push((number, *event, value));
            }
        }
        for (number, event, value) in guesses.into_iter().rev() {
            push(from.with_open(number, value), event.index);
        }
        for number in self.answered.iter().rev() {
            let event = answered(number);
            if let Some(value) = event.step.act(from.value) {
                push(from.with_answered(*number, value), event.index);
            }
        }
    }
}

fn order(trail: &[(usize, usize)], mut place: usize) -> Vec<usize> {
    let mut order = Vec::new();
    while let Some((parent, acted)) = trail.get(place).filter(|(parent, _)| *parent != usize::MAX) {
        order.push(*acted);
        place = *parent;
    }
    order.reverse();
    order
}
