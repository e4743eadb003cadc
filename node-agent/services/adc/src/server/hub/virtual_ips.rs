//! Sends users away from a virtual IP that leaves this machine. Their sessions are kept until they reconnect.

use std::net::IpAddr;

use adc_core::state::{Departure, Event, LinkId};
use replication::Leadership;
use tokio::sync::oneshot;
use tracing::info;

use super::super::events::ToWorker;
use super::super::render;
use super::{Client, Hub};

/// The group's virtual IPs, and the progress of vacating them.
#[derive(Debug, Default)]
pub(super) struct VirtualIps {
    addresses: Vec<IpAddr>,
    /// Whether this member has led since it last saw another one lead, so that it may have users at the addresses.
    has_led: bool,
    /// Number of [`ToWorker::Vacate`] orders without a response.
    unanswered: usize,
    /// A leadership transfer waits until this is dropped.
    transfer: Option<oneshot::Sender<()>>,
}

impl Hub {
    /// Adopts the configured virtual IPs, and vacates those that were removed.
    pub(super) fn set_virtual_ips(&mut self, addresses: Vec<IpAddr>) {
        let mut removed = std::mem::replace(&mut self.virtual_ips.addresses, addresses);
        removed.retain(|address| !self.virtual_ips.addresses.contains(address));
        self.vacate(&removed);
    }

    /// Tells the users at the virtual IPs to reconnect, while this machine can still send from those addresses.
    pub(super) fn prepare_transfer(&mut self, notice: oneshot::Sender<()>) {
        if !self.virtual_ips.addresses.is_empty() {
            self.vacate(&self.virtual_ips.addresses.clone());
            self.virtual_ips.transfer = Some(notice);
        }
    }

    /// Lets a waiting transfer continue once the users are told, and the release of their sessions is committed.
    pub(super) fn allow_transfer(&mut self) {
        if self.virtual_ips.transfer.is_some()
            && self.virtual_ips.unanswered == 0
            && self.batcher.has_no_release()
        {
            self.virtual_ips.transfer = None;
        }
    }

    /// Releases the sessions at the virtual IPs once another member leads. Nothing reaches those users any more, so
    /// their private messages must be queued instead of sent.
    pub(super) fn follow_leader(&mut self) {
        let leadership = *self.replica.leadership().borrow();
        match leadership {
            Leadership::Leader { .. } => self.virtual_ips.has_led = true,
            Leadership::Follower { leader: Some(leader) }
                if leader != self.me && self.virtual_ips.has_led =>
            {
                self.virtual_ips.has_led = false;
                self.vacate(&self.virtual_ips.addresses.clone());
            }
            Leadership::Follower { .. } => {}
        }
    }

    /// Sends a chat message from the hub to the users who connected to a virtual IP.
    pub(super) fn say_at_virtual_ips(&mut self, text: &str) {
        if self.virtual_ips.addresses.is_empty() {
            return;
        }
        self.seal();
        for worker in &mut self.workers {
            let (addresses, lines) = (self.virtual_ips.addresses.clone(), render::notice(text).into());
            worker.outbox.push(ToWorker::AtAddresses { addresses, lines });
        }
    }

    fn vacate(&mut self, addresses: &[IpAddr]) {
        if addresses.is_empty() {
            return;
        }
        self.seal();
        let spread_s = self.spread_s();
        for worker in &mut self.workers {
            let addresses = addresses.to_vec();
            worker.outbox.push(ToWorker::Vacate { addresses, spread_s });
            self.virtual_ips.unanswered += 1;
        }
    }

    pub(super) fn vacated(&mut self, links: Vec<LinkId>) {
        self.virtual_ips.unanswered -= 1;
        if !links.is_empty() {
            info!(
                connections = links.len(),
                "a virtual IP leaves this machine; asked its users to reconnect"
            );
        }
        for link in links {
            if let Some(&Client::User { sid }) = self.clients.get(&link) {
                self.clients.remove(&link);
                self.batcher.put(Event::Release { sid });
            } else {
                self.ended(link, Departure::Left);
            }
        }
    }
}
