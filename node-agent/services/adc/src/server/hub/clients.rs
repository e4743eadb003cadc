//! Handles requests from connections: SIDs, account lookups, logins and relayed lines.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use adc_core::message::{Sid, is_hubs_to_say, without_tags};
use adc_core::peer::Relayed;
use adc_core::session::{Census, Login, Reach};
use adc_core::state::{AdcState, Claim, Class, Departure, Event, LinkId, Refusal, User};
use bytes::Bytes;
use tokio::time::Instant;

use super::super::events::{ToHub, ToWorker};
use super::{Client, Hub};

/// Longest time that a login waits while the client's old session is held by a member that may have failed.
const SUSPECT_MAX: Duration = Duration::from_secs(6);
/// Retry interval of a login that waits for its old session.
const AGAIN: Duration = Duration::from_millis(150);

impl Hub {
    pub(super) fn hear(&mut self, batch: Vec<ToHub>) {
        for one in batch {
            match one {
                ToHub::NeedSid { link, offer, address } => self.need_sid(link, &offer, address),
                ToHub::LookUp {
                    link,
                    nick,
                    cid,
                    address,
                    plain,
                } => {
                    if !plain.is_some_and(|plain| self.sends_to_tls(link, &nick, plain)) {
                        self.look_up(link, &nick, cid, address);
                    }
                }
                ToHub::WrongPassword { link } => self.wrong_password(link),
                ToHub::Claim { link, login, plain } => {
                    // The TLS rule or the account's class may have changed since the look-up.
                    if !plain.is_some_and(|plain| self.sends_to_tls(link, &login.nick, plain)) {
                        self.claim(link, *login);
                    }
                }
                ToHub::Event(event) => self.event(event),
                ToHub::Command {
                    link,
                    text,
                    is_tls,
                    is_loopback,
                } => self.command(link, &text, (is_tls, is_loopback)),
                ToHub::Relay { link, reach, line } => self.relay(link, reach, line),
                ToHub::Prove { link, proof } => self.proves(link, proof),
                ToHub::Ended { link, departure } => self.ended(link, departure),
                ToHub::Vacated { links } => self.vacated(links),
            }
        }
    }

    /// Proposes what a user did, without the texts that other users may not see.
    fn event(&mut self, mut event: Event) {
        let passes = match &mut event {
            Event::Say { sid, text, .. } => self.may_speak(*sid, text),
            Event::Update { sid, fields } => self.may_update(*sid, fields),
            _ => true,
        };
        if passes {
            self.batcher.put(event);
        }
    }

    fn need_sid(&mut self, link: LinkId, offer: &str, address: IpAddr) {
        let guess = self
            .replica
            .local(|state| self.logins.orphans.guess(state, address, offer));
        let offers = |wanted| offer.split(' ').any(|feature| feature == wanted);
        let is_pinger = offers("PING");
        // A health probe never logs in, so its SID stays in the pool. Otherwise an idle hub would keep borrowing, which is a commit.
        let lent = self.sids.blocks.front().filter(|_| offers("PROB"));
        let lent = lent.map(|block| Sid::from_number(block.first));
        match lent.or(guess).or_else(|| self.take_sid()) {
            Some(sid) => {
                let census = is_pinger.then(|| self.census());
                self.order(link, ToWorker::Sid { link, sid, census });
            }
            None => {
                self.sids.waiting.push_back(link);
                self.borrow();
            }
        }
    }

    fn census(&mut self) -> Census {
        let [share_bytes, files] = self.roster.shares();
        Census {
            users: self.roster.len() as u64,
            share_bytes,
            files,
            uptime_s: self.started.elapsed().as_secs(),
        }
    }

    /// Assigns newly allocated SIDs to the clients that wait for one.
    pub(super) fn serve_waiting(&mut self) {
        while let Some(link) = self.sids.waiting.pop_front() {
            match self.take_sid() {
                Some(sid) => {
                    let census = None;
                    self.order(link, ToWorker::Sid { link, sid, census });
                }
                None => {
                    self.sids.waiting.push_front(link);
                    return;
                }
            }
        }
    }

    fn claim(&mut self, link: LinkId, mut login: Login) {
        let withheld = self.screen_login(&mut login);
        self.explain_wait(link);
        if let Some(prompt) = self.logins.throttle.ends(link) {
            self.logins.rights.knows(link, prompt.password);
        }
        if let (Some(features), true) = (login.second, self.options.settings.hub.hybrid.is_some()) {
            self.logins
                .second_addresses
                .announced(link, login.address, features);
        }
        let claim = Claim {
            link,
            sid: login.sid,
            cid: login.cid,
            nick: login.nick,
            inf: login.inf,
            address: login.address,
            offer: login.offer,
            knows_password: login.knows_password,
        };
        let client = Client::Claiming {
            claim: Box::new(claim),
            since: Instant::now(),
            again_at: None,
            is_gone: false,
            withheld,
        };
        self.clients.insert(link, client);
        self.order_claim(link);
    }

    /// Proposes a login. Its SID is chosen from the current replicated state, so that a returning client resumes its
    /// old session.
    fn order_claim(&mut self, link: LinkId) {
        let Some(Client::Claiming { claim, again_at, .. }) = self.clients.get_mut(&link) else {
            return;
        };
        *again_at = None;
        let mut claim = claim.clone();
        let (own, is_others) = self.replica.local(|state| {
            let own = state.user_by_cid(&claim.cid);
            let holder = state.user(claim.sid);
            (
                own.filter(|user| user.orphan_until().is_some())
                    .map(|user| user.sid),
                holder.is_some_and(|holder| holder.cid != claim.cid) || state.bot_by_sid(claim.sid).is_some(),
            )
        });
        match own {
            Some(sid) => claim.sid = sid,
            // The hub guessed that this was a returning client (see [`Orphans`]), but the SID belongs to another
            // client. Take a new SID.
            None if is_others => match self.take_sid() {
                Some(sid) => claim.sid = sid,
                None => return self.refuse(link, Refusal::SidTaken),
            },
            None => {}
        }
        self.batcher.put(Event::Claim(claim));
    }

    pub(super) fn refuse(&mut self, link: LinkId, refusal: Refusal) {
        self.clients.remove(&link);
        self.counters.refused(&refusal);
        self.order(link, ToWorker::Refused { link, refusal });
    }

    /// Handles a login that the replicated state rejected.
    pub(super) fn refused(&mut self, link: LinkId, refusal: Refusal) {
        match self.clients.get(&link) {
            Some(Client::User { sid }) => {
                // This member tried to register its user's session again, but the client had already reconnected at
                // another member.
                let sid = *sid;
                self.cut(link, sid);
            }
            Some(Client::Claiming { is_gone: true, .. }) => {
                self.clients.remove(&link);
            }
            Some(Client::Claiming { claim, since, .. }) => {
                let is_early = refusal == Refusal::CidTaken && since.elapsed() < SUSPECT_MAX;
                let claim = claim.clone();
                let may_change = is_early && (self.take_over(&claim) || self.is_left_alone(&claim));
                if !may_change {
                    self.refuse(link, refusal);
                } else if let Some(Client::Claiming { again_at, .. }) = self.clients.get_mut(&link) {
                    *again_at = Some(Instant::now() + AGAIN);
                }
            }
            None => {}
        }
    }

    /// Whether the member that holds the client's old session may have failed without the group knowing yet.
    fn is_left_alone(&self, claim: &Claim) -> bool {
        let front = self.replica.local(|state| {
            let holder = state.user_by_cid(&claim.cid);
            holder.and_then(|holder| holder.home.front())
        });
        front.is_none_or(|front| front != self.me && !self.maintenance.is_surely_there(front))
    }

    pub(super) fn claim_again(&mut self) {
        let now = Instant::now();
        let is_due =
            |client: &Client| matches!(client, Client::Claiming { again_at: Some(at), .. } if *at <= now);
        let due: Vec<LinkId> = self
            .clients
            .iter()
            .filter(|(_, client)| is_due(client))
            .map(|(link, _)| *link)
            .collect();
        for link in due {
            // A claim that is proposed before the old session is released would get a new SID, and might be applied
            // after the release.
            match self.has_live_session(link) {
                true => self.refused(link, Refusal::CidTaken),
                false => self.order_claim(link),
            }
        }
    }

    /// Whether the client ID of a waiting login still has a connected user.
    fn has_live_session(&self, link: LinkId) -> bool {
        let Some(Client::Claiming { claim, .. }) = self.clients.get(&link) else {
            return false;
        };
        self.replica.local(|state| {
            let own = state.user_by_cid(&claim.cid);
            own.is_some_and(|user| user.orphan_until().is_none())
        })
    }

    pub(super) fn ended(&mut self, link: LinkId, departure: Departure) {
        self.logins.throttle.ends(link);
        match self.clients.get_mut(&link) {
            Some(Client::User { sid }) => {
                let sid = *sid;
                self.clients.remove(&link);
                self.batcher.put(Event::Leave { sid, departure });
            }
            Some(Client::Claiming {
                is_gone, again_at, ..
            }) => {
                *is_gone = true;
                if again_at.is_some() {
                    self.clients.remove(&link);
                }
            }
            None => {}
        }
    }

    /// Closes the connection of a user that has lost its session, and asks the client to log in again.
    pub(super) fn cut(&mut self, link: LinkId, sid: Sid) {
        self.clients.remove(&link);
        self.seal();
        let lines = super::super::render::last_words(sid, "", &Departure::Moved, None, 0).into();
        self.order(link, ToWorker::Close { link, lines });
    }

    fn relay(&mut self, link: LinkId, reach: Reach, line: String) {
        let Some(Client::User { sid }) = self.clients.get(&link) else {
            return;
        };
        let sid = *sid;
        let Some(line) = self.screen_line(sid, &reach, line) else {
            return;
        };
        let relayed = match &reach {
            Reach::All | Reach::Selected(_) => {
                let relayed = Relayed { reach, line };
                self.relays.put_to_all(&relayed);
                self.deliver(relayed);
                return;
            }
            Reach::Echo(to) => {
                let lines = Bytes::from(line.clone());
                self.order(link, ToWorker::One { link, lines });
                Relayed {
                    reach: Reach::One(*to),
                    line,
                }
            }
            Reach::One(_) => Relayed { reach, line },
        };
        match relayed.reach {
            Reach::One(bot) if self.bots.contains_key(&bot) => self.write_to_bot(sid, bot, &relayed.line),
            _ => self.deliver(relayed),
        }
    }

    /// Delivers a line to its recipients at this member. A direct line for a user of another member is relayed there.
    pub(super) fn deliver(&mut self, relayed: Relayed) {
        let Some(relayed) = self.with_known_sender(relayed) else {
            return;
        };
        match relayed.reach {
            Reach::All => self.all(relayed.line.as_bytes()),
            Reach::Selected(features) => {
                self.seal();
                let line = Bytes::from(relayed.line);
                for worker in &mut self.workers {
                    worker.outbox.push(ToWorker::Selected {
                        features: features.clone(),
                        line: line.clone(),
                    });
                }
            }
            Reach::One(to) | Reach::Echo(to) => match self.link_of(to) {
                Some(link) => {
                    self.note_request(to, &relayed.line);
                    self.seal();
                    let lines = Bytes::from(relayed.line);
                    self.order(link, ToWorker::One { link, lines });
                }
                None => self.hand_over(to, relayed.line),
            },
        }
    }

    /// Relays a line to the recipient's member. Private messages to a user that is reconnecting are queued.
    fn hand_over(&mut self, to: Sid, line: String) {
        let reach = Reach::One(to);
        let relayed = Relayed { reach, line };
        let refused = match self.roster.get(to).and_then(|entry| entry.home) {
            Some((front, _)) if front != self.me && !self.is_away(to, &relayed.line) => {
                self.relays.put(front, relayed).err()
            }
            _ => Some(relayed),
        };
        if let Some(relayed) = refused {
            self.queue_offline_message(to, relayed.line);
        }
    }

    /// Whether a line is a message to an orphan (a disconnected user whose session is kept). The roster cannot tell,
    /// because no effect announces that a user has become an orphan.
    fn is_away(&self, to: Sid, line: &str) -> bool {
        let is_orphan = |state: &AdcState| {
            state.orphans() > 0 && state.user(to).is_some_and(|user| user.orphan_until().is_some())
        };
        is_message(line) && self.replica.local(is_orphan)
    }

    /// Delivers held lines from other members, once this member's users have been told about the senders' logins.
    pub(super) fn deliver_held(&mut self) {
        let cursor = self.broadcast.cursor;
        let (ready, held) = std::mem::take(&mut self.broadcast.held)
            .into_iter()
            .partition(|incoming| incoming.seen <= cursor);
        self.broadcast.held = held;
        for mut incoming in ready {
            let (lines, next) = self.relays.new_lines(&mut incoming);
            for line in lines {
                self.deliver_here(line);
            }
            // Sending fails if the other member has stopped waiting. It will retry.
            incoming.done.send(next).ok();
        }
    }

    /// Delivers a line from another member to local users. A private message for a user who has just
    /// lost its connection here is queued.
    fn deliver_here(&mut self, relayed: Relayed) {
        match &relayed.reach {
            Reach::One(to) | Reach::Echo(to) if self.link_of(*to).is_none() => {
                self.queue_offline_message(*to, relayed.line)
            }
            _ => self.deliver(relayed),
        }
    }

    /// Builds the logins that register this member's connected users again, after the leader wrongly declared the
    /// member lost.
    pub(super) fn claims_of_users(&mut self) -> Vec<Event> {
        let users: Vec<(LinkId, Sid)> = self
            .clients
            .iter()
            .filter_map(|(link, client)| match client {
                Client::User { sid } => Some((*link, *sid)),
                Client::Claiming { .. } => None,
            })
            .collect();
        let mut claims = Vec::new();
        for (link, sid) in users {
            match self.replica.local(|state| state.user(sid).map(claim_of)) {
                Some(claim) => claims.push(Event::Claim(Box::new(Claim { link, ..claim }))),
                None => self.cut(link, sid),
            }
        }
        claims
    }
}

/// Whether a line is a message in the chat or to a user.
fn is_message(line: &str) -> bool {
    line.get(1..4) == Some("MSG")
}

fn claim_of(user: &User) -> Claim {
    Claim {
        link: 0,
        sid: user.sid,
        cid: user.cid,
        nick: user.nick.to_string(),
        // Strip the user's class, because the replicated state adds it again.
        inf: without_tags(&user.inf, is_hubs_to_say),
        address: user.address,
        offer: user.offer.clone(),
        knows_password: user.class > Class::Guest,
    }
}

/// An index of orphans (disconnected users whose sessions are kept), by IP address and features. ADC assigns a SID
/// before the client identifies itself, so the hub uses this index to guess a returning client's old SID.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    built: Option<Instant>,
    by_origin: BTreeMap<(IpAddr, String), Vec<Sid>>,
}

impl Orphans {
    /// How long the index is used before it is rebuilt. Users who are disconnected in that time appear only after the
    /// rebuild.
    const AGE_MAX: Duration = Duration::from_millis(100);

    /// Returns the SID of the orphan with this address and `SUP` features, if there is exactly one. Each SID is
    /// returned once.
    fn guess(&mut self, state: &AdcState, address: IpAddr, offer: &str) -> Option<Sid> {
        if state.orphans() == 0 {
            return None;
        }
        if self.built.is_none_or(|built| built.elapsed() > Self::AGE_MAX) {
            self.built = Some(Instant::now());
            self.by_origin.clear();
            for user in state.users().filter(|user| user.orphan_until().is_some()) {
                let origin = (user.address, user.offer.clone());
                self.by_origin.entry(origin).or_default().push(user.sid);
            }
        }
        let fitting = self.by_origin.get_mut(&(address, offer.to_owned()))?;
        match fitting[..] {
            [sid] => {
                fitting.clear();
                Some(sid)
            }
            _ => None,
        }
    }
}
