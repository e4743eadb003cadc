//! Handles clients that reconnect while their old connection still looks alive, as after a network outage or a suspend.
//! A client that proves its CID resumes its session at once, with nick and SID. The old connection is closed.

use adc_core::message::{LineBuilder, Sid};
use adc_core::peer::PeerRequest;
use adc_core::state::{AdcState, Claim, Class, Event, LinkId, folded};

use super::super::events::ToWorker;
use super::{Client, Hub};

/// The message for the old connection, in case it is still alive.
const REPLACED: &str = "You are connected again from elsewhere";

impl Hub {
    /// Asks the member that holds the client's old session to release it. Returns whether it will be released.
    pub(super) fn take_over(&mut self, claim: &Claim) -> bool {
        let old = self.replica.local(|state| {
            let user = state.user_by_cid(&claim.cid)?;
            let may = self.may_have_place(state, claim);
            user.home.link().filter(|_| may).map(|home| (user.sid, home))
        });
        let Some((sid, (front, link))) = old else {
            return false;
        };
        if front == self.me {
            self.release(sid, link);
        } else {
            self.maintenance.tell(front, PeerRequest::Release { sid, link });
        }
        true
    }

    /// Whether the client may take over the existing session that has the same CID. The client's private id (PID)
    /// proves the CID, but every hub that the client has visited knows that PID. Taking over a registered user's
    /// session therefore also requires the password.
    fn may_have_place(&self, state: &AdcState, claim: &Claim) -> bool {
        let nick = folded(&claim.nick, &self.options.limits);
        let is_others = state
            .user_by_nick(&nick)
            .is_some_and(|user| user.cid != claim.cid);
        let own = state.user_by_cid(&claim.cid);
        let is_its = own.is_some_and(|user| user.class == Class::Guest || user.folded_nick == nick);
        is_its && !is_others
    }

    /// Releases a local user's session for its client's new connection, and closes the old connection.
    pub(super) fn release(&mut self, sid: Sid, link: LinkId) {
        if !matches!(self.clients.get(&link), Some(Client::User { sid: own }) if *own == sid) {
            return;
        }
        self.clients.remove(&link);
        self.seal();
        // `TL-1` tells the old client not to reconnect: two clients with one identity would replace each other forever.
        let quit = LineBuilder::new(&format!("IQUI {sid}"))
            .named("MS", REPLACED)
            .named("TL", -1);
        let lines = quit.end().into();
        self.order(link, ToWorker::Close { link, lines });
        self.batcher.put(Event::Release { sid });
    }
}
