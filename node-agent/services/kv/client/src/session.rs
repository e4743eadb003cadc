//! Request IDs for idempotent writes. A client has one session, which its first write opens.

use std::collections::BTreeSet;

use kv_api::Ticket;
use parking_lot::Mutex;

/// The session of one client.
#[derive(Default)]
pub(crate) struct Session {
    numbers: Mutex<SessionState>,
    /// Held while a session is being opened, so that concurrent writes open only one.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct SessionState {
    id: Option<u64>,
    last: u64,
    /// Sequence numbers of the requests that have no response yet.
    in_flight: BTreeSet<u64>,
}

/// The request ID of a write. The write counts as in flight until this guard is dropped.
pub(crate) struct InFlightRequest<'a> {
    session: &'a Session,
    pub(crate) ticket: Ticket,
}

impl Drop for InFlightRequest<'_> {
    fn drop(&mut self) {
        let mut numbers = self.session.numbers.lock();
        if numbers.id == Some(self.ticket.session) {
            numbers.in_flight.remove(&self.ticket.seq);
        }
    }
}

impl Session {
    /// Allocates the next request ID; `None` if no session is open.
    pub(crate) fn next(&self) -> Option<InFlightRequest<'_>> {
        let mut numbers = self.numbers.lock();
        let session = numbers.id?;
        numbers.last += 1;
        let seq = numbers.last;
        numbers.in_flight.insert(seq);
        Some(InFlightRequest {
            session: self,
            ticket: Ticket { session, seq },
        })
    }

    /// The lowest sequence number that is still in flight. The store may drop the outcomes of lower ones.
    pub(crate) fn floor(&self, number: &InFlightRequest<'_>) -> u64 {
        let first = self.numbers.lock().in_flight.first().copied();
        first.map_or(number.ticket.seq, |first| first.min(number.ticket.seq))
    }

    /// Switches to a newly opened session.
    pub(crate) fn opened(&self, id: u64) {
        let mut numbers = self.numbers.lock();
        *numbers = SessionState {
            id: Some(id),
            ..SessionState::default()
        };
    }

    /// Discards the session with this ID, which the store no longer has.
    pub(crate) fn lost(&self, id: u64) {
        let mut numbers = self.numbers.lock();
        if numbers.id == Some(id) {
            *numbers = SessionState::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_used_once_and_the_floor_is_the_first_that_is_waited_for() {
        let session = Session::default();
        assert!(session.next().is_none());
        session.opened(7);
        let first = session.next().unwrap();
        let second = session.next().unwrap();
        assert_eq!((first.ticket.seq, second.ticket.seq), (1, 2));
        assert_eq!(session.floor(&second), 1);
        drop(first);
        assert_eq!(session.floor(&second), 2);
        session.lost(6);
        assert_eq!(session.next().unwrap().ticket.seq, 3);
        session.lost(7);
        assert!(session.next().is_none());
        session.opened(8);
        drop(second);
        assert_eq!(session.next().unwrap().ticket, Ticket { session: 8, seq: 1 });
    }
}
