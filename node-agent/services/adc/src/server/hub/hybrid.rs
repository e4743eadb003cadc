//! Validates the second IP address of this member's users (HBRI: see [`adc_core::session::request_second_address`]). The extra connection
//! may arrive at any member, which then asks the user's member.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::Sid;
use adc_core::peer::Proof;
use adc_core::session::Unproved;
use adc_core::state::{Event, LinkId};
use data_encoding::BASE32_NOPAD;
use replication::NodeId;
use subtle::ConstantTimeEq as _;
use tiger::{Digest as _, Tiger};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::super::events::ToWorker;
use super::super::id_map::IdMap;
use super::super::peer_client::PeerClient;
use super::super::roster;
use super::{Client, Hub};

/// Timeout for a user to validate its second address. AirDC++ gives up after 20 s.
const PROOF_MAX: Duration = Duration::from_secs(60);
/// Maximum number of concurrent validation requests to other members. Further ones are refused.
const ASKED_MAX: usize = 64;

/// How long a validation waits for its user to become known here. The user may have just logged in at another member.
const EARLY_MAX: Duration = Duration::from_secs(1);
/// Maximum number of validations that wait for their users. Further ones are refused.
const EARLY_COUNT_MAX: usize = 64;

/// The result of a validation, with the local connection that requested it.
pub(super) type Proved = (LinkId, Result<(), Unproved>);

/// Local users that may validate a second IP address, and pending validations.
pub(super) struct SecondAddresses {
    link: Arc<PeerClient>,
    /// Secret key from which this member derives validation tokens. Each process generates a random one.
    secret: [u8; 32],
    waiting: BTreeMap<LinkId, Waiting>,
    asked: usize,
    early: Vec<Early>,
    proved: mpsc::Sender<Proved>,
    tasks: TaskTracker,
}

/// A validation whose user is not known here yet.
#[derive(Debug)]
struct Early {
    link: LinkId,
    proof: Proof,
    until: Instant,
}

#[derive(Debug)]
struct Waiting {
    /// The address of the user's first connection.
    first: IpAddr,
    /// The features that the user has at its second address, as in `SU`.
    features: String,
    since: Instant,
}

impl SecondAddresses {
    pub(super) fn new(link: Arc<PeerClient>, tasks: TaskTracker) -> (Self, mpsc::Receiver<Proved>) {
        let (proved, results) = mpsc::channel(ASKED_MAX);
        let seconds = Self {
            link,
            secret: rand::random(),
            waiting: BTreeMap::new(),
            asked: 0,
            early: Vec::new(),
            proved,
            tasks,
        };
        (seconds, results)
    }

    /// The token that a user must present on its extra connection: its SID, and a code that only this member can
    /// compute.
    fn token(&self, sid: Sid, link: LinkId) -> String {
        // All parts have a fixed length, so different users never have the same input.
        let mac = Tiger::new()
            .chain_update(self.secret)
            .chain_update(sid.text())
            .chain_update(link.to_be_bytes())
            .chain_update(self.secret)
            .finalize();
        format!("{sid}{}", BASE32_NOPAD.encode(&mac))
    }

    /// Records that a dual-stack client has announced a second IP address, which it may validate after its login.
    pub(super) fn announced(&mut self, link: LinkId, first: IpAddr, features: String) {
        let waiting = Waiting {
            first,
            features,
            since: Instant::now(),
        };
        self.waiting.insert(link, waiting);
    }

    /// Returns the login address and the validation token of a user that may validate a second IP address.
    pub(super) fn request(&self, sid: Sid, link: LinkId) -> Option<(IpAddr, String)> {
        let waiting = self.waiting.get(&link)?;
        Some((waiting.first, self.token(sid, link)))
    }

    /// Forgets users that have left, or did not validate their second IP address in time.
    pub(super) fn tidy(&mut self, is_here: impl Fn(LinkId) -> bool) {
        self.waiting
            .retain(|link, waiting| waiting.since.elapsed() < PROOF_MAX && is_here(*link));
    }
}

/// The SID that a token begins with.
fn named(token: &str) -> Option<Sid> {
    token.get(..4)?.parse().ok()
}

impl Hub {
    /// Handles a local connection that wants to validate an address.
    pub(super) fn proves(&mut self, link: LinkId, proof: Proof) {
        let until = Instant::now() + EARLY_MAX;
        self.proves_until(Early { link, proof, until });
    }

    /// Retries validations whose users were not known here.
    pub(super) fn prove_early(&mut self) {
        for early in std::mem::take(&mut self.logins.second_addresses.early) {
            self.proves_until(early);
        }
    }

    fn proves_until(&mut self, early: Early) {
        let sid = named(&early.proof.token);
        let home = sid.and_then(|sid| self.roster.get(sid)?.home);
        let may_wait =
            early.until > Instant::now() && self.logins.second_addresses.early.len() < EARLY_COUNT_MAX;
        let Early { link, proof, .. } = early;
        match home {
            Some((front, _)) if front == self.me => {
                let result = self.prove(&proof);
                self.order(link, ToWorker::Proved { link, result });
            }
            Some((front, _)) if self.logins.second_addresses.asked < ASKED_MAX => {
                self.ask_for_proof(front, link, proof)
            }
            None if sid.is_some() && may_wait => {
                self.logins.second_addresses.early.push(Early { proof, ..early })
            }
            _ => {
                let result = Err(Unproved::Unknown);
                self.order(link, ToWorker::Proved { link, result });
            }
        }
    }

    fn ask_for_proof(&mut self, front: NodeId, link: LinkId, proof: Proof) {
        self.logins.second_addresses.asked += 1;
        let (way, proved) = (
            self.logins.second_addresses.link.clone(),
            self.logins.second_addresses.proved.clone(),
        );
        self.logins.second_addresses.tasks.spawn(async move {
            let result = way.prove(front, proof).await;
            // Sending fails only when the service has stopped.
            proved.send((link, result)).await.ok();
        });
    }

    /// Passes another member's response to the connection that requested the validation.
    pub(super) fn proved(&mut self, (link, result): Proved) {
        self.logins.second_addresses.asked -= 1;
        self.order(link, ToWorker::Proved { link, result });
    }

    /// Validates the second address of a local user, and announces it to all users. If that address is banned, the
    /// directory removes the user instead. Each token is valid once.
    pub(super) fn prove(&mut self, proof: &Proof) -> Result<(), Unproved> {
        let Some((sid, link)) = named(&proof.token).and_then(|sid| Some((sid, self.link_of(sid)?))) else {
            return Err(Unproved::Unknown);
        };
        let token = self.logins.second_addresses.token(sid, link);
        if !bool::from(token.as_bytes().ct_eq(proof.token.as_bytes())) {
            return Err(Unproved::Unknown);
        }
        let is_other = |waiting: &Waiting| waiting.first.is_ipv4() != proof.address.is_ipv4();
        if !self
            .logins
            .second_addresses
            .waiting
            .get(&link)
            .is_some_and(is_other)
        {
            return Err(Unproved::Unknown);
        }
        let features = self
            .logins
            .second_addresses
            .waiting
            .remove(&link)
            .map(|waiting| waiting.features);
        let inf = self.roster.get(sid).map(|entry| entry.inf.clone());
        let inf = inf.unwrap_or_default();
        let fields = second_fields(proof, &features.unwrap_or_default(), &inf);
        self.batcher.put(Event::Update { sid, fields });
        let now = self.replica.unix_ms();
        let banned = self.replica.local(|state| {
            let ban = state.ban_of_second(now, sid, proof.address)?;
            Some((ban.reason.clone(), ban.left_s(now)))
        });
        if let Some((reason, left_s)) = banned {
            return Err(Unproved::Banned { reason, left_s });
        }
        self.seal();
        self.order(link, ToWorker::Hybrid { link });
        Ok(())
    }

    pub(super) fn tidy_seconds(&mut self) {
        let clients: &IdMap<LinkId, Client> = &self.clients;
        self.logins
            .second_addresses
            .tidy(|link| clients.contains_key(&link));
    }
}

/// The `INF` fields that change when a user's second IP address is validated.
fn second_fields(proof: &Proof, features: &str, inf: &str) -> String {
    let family = if proof.address.is_ipv4() { '4' } else { '6' };
    let mut fields = format!("I{family}{}", proof.address);
    if let Some(port) = proof.udp_port {
        fields.push_str(&format!(" U{family}{port}"));
    }
    if !features.is_empty() {
        let known = roster::features(inf).filter(|known| !known.is_empty());
        let known = known.map_or(String::new(), |known| format!("{known},"));
        fields.push_str(&format!(" SU{known}{features}"));
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proved_address_comes_with_its_features() {
        let proof = |address: &str, udp_port| Proof {
            token: String::new(),
            address: address.parse().unwrap(),
            udp_port,
        };
        for (proof, features, inf, expected) in [
            (
                proof("2001:db8::7", Some(1412)),
                "TCP6,UDP6",
                "NIx SUTCP4,SEGA I4192.0.2.7",
                "I62001:db8::7 U61412 SUTCP4,SEGA,TCP6,UDP6",
            ),
            (proof("192.0.2.7", None), "TCP4", "NIx", "I4192.0.2.7 SUTCP4"),
            (proof("192.0.2.7", None), "", "SUTCP6", "I4192.0.2.7"),
        ] {
            assert_eq!(second_fields(&proof, features, inf), expected);
        }
        assert_eq!(named("AAABxyz"), Some(Sid::from_number(0)));
        assert_eq!(named("AAA"), None);
        assert_eq!(named("ÄÄAA"), None);
    }
}
