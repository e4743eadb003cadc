//! A member's list of the edge caches that follow its group, with the last report of each. Edge caches are not members:
//! a lost one simply expires from the list.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::transport::proto;

/// Maximum number of listed edge caches. Further ones are still served.
const LISTED_MAX: usize = 256;
/// How long an edge cache stays listed after its last request.
const LISTED_FOR: Duration = Duration::from_secs(60 * 60);

/// What an edge cache reports about itself in its requests to members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guest {
    /// The cache's configured name.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
    /// `host:port` at which the cache serves its clients.
    pub client_address: String,
    /// Bytes that the cache still has to fetch.
    pub lacks: u64,
}

impl From<proto::Guest> for Guest {
    fn from(guest: proto::Guest) -> Self {
        Self {
            name: guest.name,
            admin_address: guest.admin_address,
            client_address: guest.client_address,
            lacks: guest.lacks,
        }
    }
}

impl From<Guest> for proto::Guest {
    fn from(guest: Guest) -> Self {
        Self {
            name: guest.name,
            admin_address: guest.admin_address,
            client_address: guest.client_address,
            lacks: guest.lacks,
        }
    }
}

/// The edge caches that have sent requests to this member. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Guests(Arc<Mutex<BTreeMap<String, Seen>>>);

#[derive(Debug)]
struct Seen {
    guest: Guest,
    /// The number of its requests in progress.
    questions: u32,
    /// When the last response ended.
    until: Instant,
}

/// A request in progress. Dropping it records the end of the response.
#[derive(Debug)]
pub(crate) struct Visit {
    guests: Guests,
    name: String,
}

impl Guests {
    fn seen(&self) -> MutexGuard<'_, BTreeMap<String, Seen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists an edge cache, and counts it as active until the returned guard is dropped. `None` if the list is full.
    pub(crate) fn receive(&self, guest: Guest) -> Option<Visit> {
        self.receive_at(Instant::now(), guest)
    }

    fn receive_at(&self, now: Instant, guest: Guest) -> Option<Visit> {
        let mut seen = self.seen();
        seen.retain(|_, seen| seen.questions > 0 || now - seen.until < LISTED_FOR);
        if seen.len() >= LISTED_MAX && !seen.contains_key(&guest.name) {
            return None;
        }
        let name = guest.name.clone();
        let seen = seen.entry(name.clone()).or_insert_with(|| Seen {
            guest: Guest::default(),
            questions: 0,
            until: now,
        });
        seen.guest = guest;
        seen.questions += 1;
        let guests = self.clone();
        Some(Visit { guests, name })
    }

    /// The listed edge caches, sorted by name, each with its idle time. That is zero while a request is in progress.
    pub(crate) fn list(&self) -> Vec<(Guest, Duration)> {
        self.list_at(Instant::now())
    }

    fn list_at(&self, now: Instant) -> Vec<(Guest, Duration)> {
        let seen = self.seen();
        seen.values()
            .map(|seen| {
                let silent_for = if seen.questions > 0 {
                    Duration::ZERO
                } else {
                    now.saturating_duration_since(seen.until)
                };
                (seen.guest.clone(), silent_for)
            })
            .collect()
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        if let Some(seen) = self.guests.seen().get_mut(&self.name) {
            seen.questions -= 1;
            seen.until = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guest(name: &str, lacks: u64) -> Guest {
        Guest {
            name: name.to_owned(),
            lacks,
            ..Guest::default()
        }
    }

    #[test]
    fn silence_begins_with_the_end_of_the_last_answer() {
        let guests = Guests::default();
        let (first, second) = (guests.receive(guest("edge", 5)), guests.receive(guest("edge", 0)));
        let later = Instant::now() + Duration::from_secs(9);
        assert_eq!(guests.list_at(later), [(guest("edge", 0), Duration::ZERO)]);
        drop(first);
        assert_eq!(guests.list_at(later)[0].1, Duration::ZERO);
        drop(second);
        assert!(guests.list_at(later)[0].1 > Duration::from_secs(1));
    }

    #[test]
    fn list_is_bounded_and_forgets_who_is_lost() {
        let guests = Guests::default();
        for number in 0..LISTED_MAX {
            drop(guests.receive(guest(&number.to_string(), 0)));
        }
        assert!(guests.receive(guest("one more", 0)).is_none());
        let later = Instant::now() + LISTED_FOR;
        assert!(guests.receive_at(later, guest("one more", 0)).is_some());
        assert_eq!(guests.list().len(), 1);
    }
}
