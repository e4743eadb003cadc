//! Tells users when the hub has no quorum, and when it has one again.

use std::collections::BTreeSet;
use std::time::Duration;

use adc_core::message::{LineBuilder, Sid};
use adc_core::state::LinkId;
use tokio::time::Instant;

use super::super::events::ToWorker;
use super::super::render;
use super::Hub;

/// A member is cut off once it has had no contact with a leader, or as the leader with a quorum, for this long.
const CUT_OFF_AFTER: Duration = Duration::from_secs(1);
/// How long a member must stay cut off before its users are told. It is longer than an election.
const NOTICE_AFTER: Duration = Duration::from_secs(2);
/// How long chat lines may stay uncommitted before their authors are told.
const DELAYED_AFTER: Duration = Duration::from_secs(3);

const NO_QUORUM: &str =
    "Most servers of this hub are unreachable. The main chat and logins wait until they are back.";
const NO_ADDRESS: &str = "This server has lost contact with the hub's other servers, and gives up the hub's address. No message \
                          arrives until they are back, and your client may have to reconnect.";
const DELAYED: &str = "Your messages are delayed: most servers of this hub are unreachable. They are sent as soon as the servers are back.";
const BACK: &str = "The hub's servers are back.";

/// What this member's users know about a missing quorum.
#[derive(Debug, Default)]
pub(super) struct Outage {
    cut_off_since: Option<Instant>,
    are_all_told: bool,
    /// Whether this member had the leader's lease at the last tick, and with it the virtual IPs.
    had_lease: bool,
    are_virtual_ips_told: bool,
    /// Users who were told that their own lines wait.
    delayed: BTreeSet<Sid>,
}

impl Hub {
    pub(super) fn follow_quorum(&mut self) {
        self.follow_lease();
        if self.replica.since_leader_contact() < self.replica.stretch(CUT_OFF_AFTER) {
            self.outage.cut_off_since = None;
            if std::mem::take(&mut self.outage.are_all_told) {
                self.all(render::notice(BACK).as_bytes());
            }
        } else if self
            .outage
            .cut_off_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= NOTICE_AFTER
            && !std::mem::replace(&mut self.outage.are_all_told, true)
        {
            self.all(render::notice(NO_QUORUM).as_bytes());
        }
        let delayed: BTreeSet<Sid> = self
            .batcher
            .unheard(self.replica.stretch(DELAYED_AFTER))
            .collect();
        for sid in &delayed - &self.outage.delayed {
            self.say_to(sid, DELAYED);
        }
        self.outage.delayed = delayed;
    }

    /// Tells the users at a virtual IP as soon as the lease ends. The address goes with it, so no acknowledgement arrives,
    /// and after its first timeout TCP sends nothing new.
    fn follow_lease(&mut self) {
        let has_lease = self.replica.lease().is_valid();
        let had_lease = std::mem::replace(&mut self.outage.had_lease, has_lease);
        if had_lease && !has_lease {
            self.outage.are_virtual_ips_told = true;
            self.say_at_virtual_ips(NO_ADDRESS);
        } else if has_lease
            && std::mem::take(&mut self.outage.are_virtual_ips_told)
            && !self.outage.are_all_told
        {
            self.say_at_virtual_ips(BACK);
        }
    }

    /// Tells a client why its login waits, if the hub has no quorum.
    pub(super) fn explain_wait(&mut self, link: LinkId) {
        if self.outage.are_all_told {
            let status = LineBuilder::new("ISTA 110").arg(NO_QUORUM).end().into();
            self.order(link, ToWorker::Waiting { link, status });
        }
    }
}
