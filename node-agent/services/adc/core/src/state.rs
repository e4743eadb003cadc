//! The directory: the hub's replicated state of users, accounts, bans, bots, topic and chat history. Pure.
//!
//! A member's *front* owns the sockets of its users and proposes their actions in numbered batches, so that a retried
//! batch is applied once. Applying a command yields numbered [`Effect`]s. Each front reads them in order and notifies
//! its own users of each exactly once.
//!
//! A user whose front has failed is an *orphan* for a grace period. It keeps its SID, nick and CID, other users are not
//! notified, and a client with the same CID resumes the session. A connected user is never taken over directly: its
//! front releases it first, once the client has proved its CID on another connection.

mod accounts;
mod activity;
mod ban_links;
mod bans;
mod bots;
mod claims;
mod command;
mod describe;
mod effects;
mod extension;
mod legacy;
mod notices;
mod orders;
mod persons;
mod records;
mod recoverable;
mod redirects;
mod rights;
#[cfg(test)]
mod tests;
mod visits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use replication::{EntrySummary, LogTime, NodeId, RestoreError, State};
use serde::{Deserialize, Serialize};

pub use accounts::FileChange;
pub use activity::{Activity, ActivityKind};
pub use bots::{Bot, BotMessage, BotProfile};
pub use claims::{Claim, Refusal, merged_inf};
pub use command::{Command, Event, Front, Limits, Outcome};
pub use effects::{Departure, Effect, EffectsGone, LinkId};
pub use extension::{EXTENDED_FORMAT, OwnCertificate};
pub use orders::{AuditEntry, Order, OrderError, Ordered};
pub use persons::is_reference;
pub use records::{Account, Ban, BanTarget, ChatLine, Class, Home, Mute, SealedPassword, User};
pub use recoverable::AccountsAndBans;
pub use visits::Visit;

use crate::message::{Cid, Sid, SidBlock, fold_nick};
use activity::Activities;
use bans::{Bans, UserAddresses};
use effects::Effects;
use extension::Extension;

/// First byte of a snapshot that has no accounts from the file of registered users.
const SNAPSHOT_VERSION: u8 = 1;
/// First byte of a snapshot that has such accounts: their nicks follow the other fields.
const SNAPSHOT_VERSION_LISTED: u8 = 2;
/// First byte of a snapshot that also has an [`Extension`], after those nicks.
const SNAPSHOT_VERSION_EXTENDED: u8 = 3;
/// First byte of a snapshot that also has the links of bans, after the extension.
const SNAPSHOT_VERSION_LINKED: u8 = 4;
/// First byte of a snapshot that also has bots, after those links.
const SNAPSHOT_VERSION_BOTS: u8 = 5;
/// Maximum number of bytes of a user's `INF`. An update that would make it longer is dropped.
pub const INF_BYTES_MAX: usize = 4096;
/// Maximum number of lines of chat in the history, even if a command's [`Limits`] allow more.
pub const HISTORY_LINES_MAX: u16 = 1000;
/// Maximum number of fronts recorded, including lost ones. It is far more than a group has members.
const FRONTS_MAX: usize = 1024;
/// Maximum number of SIDs allocated by one [`Event::Borrow`].
pub const SIDS_LENT_MAX: u32 = 4096;

/// The hub's replicated state: users, accounts, bans, mutes, topic, chat history and audit.
#[derive(Debug, Default)]
pub struct AdcState {
    fronts: BTreeMap<NodeId, Front>,
    next_sid: u64,
    /// Boxed, because SIDs ascend, which leaves the tree's nodes half empty.
    users: BTreeMap<Sid, Box<User>>,
    accounts: BTreeMap<String, Account>,
    /// Normalized nicks of the accounts that come from the file of registered users.
    listed: BTreeSet<String>,
    bans: Bans,
    /// For each ban from an [`Order::LinkedBan`]: the folded nick that it belongs to, if any.
    ban_links: BTreeMap<u64, Option<String>>,
    last_ban: u64,
    mutes: BTreeMap<String, Mute>,
    /// By case-folded nick.
    bots: BTreeMap<String, Bot>,
    topic: Option<Arc<str>>,
    history: VecDeque<ChatLine>,
    audit: VecDeque<AuditEntry>,
    /// `None` until the log has an entry of [`EXTENDED_FORMAT`].
    extension: Option<Extension>,
    /// The time of the command that is being applied, in milliseconds since the Unix epoch.
    now_ms: u64,
    /// See [`State::set_wall_offset`]: not in snapshots.
    wall_offset_ms: i64,
    /// Recent events for bots: not in snapshots.
    activities: Activities,
    /// Derived from `users`, as are `by_cid`, `by_address` and `orphans`: not in snapshots.
    by_nick: BTreeMap<String, Sid>,
    by_cid: BTreeMap<Cid, Sid>,
    by_address: UserAddresses,
    orphans: u32,
    /// Number of account changes since this directory was created or restored.
    account_changes: u64,
    /// The users whose accounts were written since their login, other than by their own `+passwd`. Not in snapshots, and no
    /// `apply` reads it.
    superseded: BTreeSet<Sid>,
    /// Recent effects (numbered state changes) that members still have to send to their users. A snapshot stores only
    /// the next effect's number. After a restore, a member therefore compares the whole state with what its users were
    /// sent.
    effects: Effects,
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    fronts: BTreeMap<NodeId, Front>,
    next_sid: u64,
    users: Vec<User>,
    accounts: BTreeMap<String, Account>,
    bans: BTreeMap<u64, Ban>,
    last_ban: u64,
    mutes: BTreeMap<String, Mute>,
    topic: Option<Arc<str>>,
    history: VecDeque<ChatLine>,
    audit: VecDeque<AuditEntry>,
    effects: u64,
}

impl AdcState {
    /// The wall time at which the log's clock shows `log_ms`, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn wall_ms(&self, log_ms: u64) -> u64 {
        log_ms.saturating_add_signed(self.wall_offset_ms)
    }

    /// The user with that SID.
    #[must_use]
    pub fn user(&self, sid: Sid) -> Option<&User> {
        self.users.get(&sid).map(Box::as_ref)
    }

    /// The user with that nick, as [`folded`] returns it.
    #[must_use]
    pub fn user_by_nick(&self, folded: &str) -> Option<&User> {
        self.user(*self.by_nick.get(folded)?)
    }

    /// The user with that CID.
    #[must_use]
    pub fn user_by_cid(&self, cid: &Cid) -> Option<&User> {
        self.user(*self.by_cid.get(cid)?)
    }

    /// All users, orphans included, by SID.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values().map(Box::as_ref)
    }

    /// Number of orphans: disconnected users whose sessions are kept for a reconnect.
    #[must_use]
    pub const fn orphans(&self) -> u32 {
        self.orphans
    }

    /// The state of a member's front (its client-facing part); `None` if the front never opened, or its record was
    /// evicted.
    #[must_use]
    pub fn front(&self, front: NodeId) -> Option<Front> {
        self.fronts.get(&front).copied()
    }

    /// All recorded fronts, including lost ones.
    pub fn fronts(&self) -> impl Iterator<Item = (NodeId, Front)> + Clone + '_ {
        self.fronts.iter().map(|(id, front)| (*id, *front))
    }

    /// The account of a nick, as [`folded`] returns it.
    #[must_use]
    pub fn account(&self, folded: &str) -> Option<&Account> {
        self.accounts.get(folded)
    }

    /// All accounts, by nick.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = &Account> {
        self.accounts.values()
    }

    /// Re-encrypts every password, and the key of the hub's own certificate. `reseal` gets the folded nick and the old encrypted password, and returns the new
    /// one.
    ///
    /// # Errors
    /// The first error of `reseal`.
    pub fn reseal<E>(
        &mut self,
        mut reseal: impl FnMut(&str, &SealedPassword) -> Result<SealedPassword, E>,
    ) -> Result<(), E> {
        for (folded, account) in &mut self.accounts {
            account.password = reseal(folded, &account.password)?;
        }
        if let Some(extension) = &mut self.extension {
            // The rest may be older than a change of the key. What is unreadable already stays so.
            let overridden = extension.overridden.iter_mut();
            let passwords = overridden.map(|(folded, account)| (folded.as_str(), &mut account.password));
            let certificates = extension.certificates.iter_mut();
            let keys = certificates.map(|certificate| (OwnCertificate::SEALED_AS, &mut certificate.key));
            for (name, sealed) in passwords.chain(keys) {
                if let Ok(resealed) = reseal(name, sealed) {
                    *sealed = resealed;
                }
            }
        }
        Ok(())
    }

    /// Like [`AdcState::reseal`], but keeps each ciphertext for which `reseal` returns `None`.
    pub fn reseal_some(&mut self, mut reseal: impl FnMut(&str, &SealedPassword) -> Option<SealedPassword>) {
        let Ok(()) = self.reseal::<std::convert::Infallible>(|name, sealed| {
            Ok(reseal(name, sealed).unwrap_or_else(|| sealed.clone()))
        });
    }

    /// Every ciphertext, with the name that it was sealed for.
    pub fn sealed(&self) -> impl Iterator<Item = (&str, &SealedPassword)> {
        let overridden = self.extension.iter().flat_map(|extension| &extension.overridden);
        let passwords = self
            .accounts
            .iter()
            .chain(overridden)
            .map(|(folded, account)| (folded.as_str(), &account.password));
        passwords.chain(
            self.own_certificates()
                .iter()
                .map(|own| (OwnCertificate::SEALED_AS, &own.key)),
        )
    }

    /// Folded nicks of the accounts that come from the file of registered users.
    pub fn listed(&self) -> impl ExactSizeIterator<Item = &str> {
        self.listed.iter().map(String::as_str)
    }

    /// Whether the account of this folded nick comes from the file of registered users.
    #[must_use]
    pub fn is_listed(&self, folded: &str) -> bool {
        self.listed.contains(folded)
    }

    /// All bans with their numbers.
    pub fn bans(&self) -> impl ExactSizeIterator<Item = (u64, &Ban)> + DoubleEndedIterator {
        self.bans.iter().map(|(id, ban)| (*id, ban))
    }

    /// The number of the last ban that was made; 0 before the first.
    pub const fn last_ban(&self) -> u64 {
        self.last_ban
    }

    /// The mute of a nick, as [`folded`] returns it; none if the nick may speak.
    #[must_use]
    pub fn mute(&self, folded: &str) -> Option<&Mute> {
        self.mutes.get(folded)
    }

    /// All mutes, by folded nick.
    pub fn mutes(&self) -> impl ExactSizeIterator<Item = (&str, &Mute)> {
        self.mutes.iter().map(|(nick, mute)| (nick.as_str(), mute))
    }

    /// The topic of the main chat, if one is set.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// The last lines of chat, oldest first.
    pub fn history(&self) -> impl ExactSizeIterator<Item = &ChatLine> + DoubleEndedIterator {
        self.history.iter()
    }

    /// The audit log of operators' actions, oldest first.
    pub fn audit(&self) -> impl ExactSizeIterator<Item = &AuditEntry> + DoubleEndedIterator {
        self.audit.iter()
    }

    /// The number of the next effect.
    #[must_use]
    pub fn next_effect(&self) -> u64 {
        self.effects.next()
    }

    /// The effects from that number on.
    ///
    /// # Errors
    /// When some of them are no longer retained.
    pub fn effects_since(&self, number: u64) -> Result<impl Iterator<Item = &Effect>, EffectsGone> {
        self.effects.since(number)
    }

    /// Whether [`Command::Expire`] would change anything at that time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn is_due(&self, unix_ms: u64) -> bool {
        let over = |until: Option<u64>| until.is_some_and(|until| until <= unix_ms);
        (self.orphans > 0 && self.users.values().any(|user| over(user.orphan_until())))
            || self.bans.values().any(|ban| over(ban.until_unix_ms))
            || self.mutes.values().any(|mute| over(mute.until_unix_ms))
            || self.has_expired_visits(unix_ms)
    }

    fn open(&mut self, at: LogTime, front: NodeId, epoch: u64, limits: Limits) {
        if self
            .fronts
            .get(&front)
            .is_some_and(|known| known.epoch == epoch && !known.lost)
        {
            return;
        }
        self.orphan_all_of(at, front, limits);
        if self.fronts.len() >= FRONTS_MAX && !self.fronts.contains_key(&front) {
            // Evict the oldest member's record. Node ids only grow, so that member has the smallest id.
            self.fronts.pop_first();
        }
        let next = self
            .fronts
            .get(&front)
            .filter(|known| known.epoch == epoch)
            .map_or(0, |known| known.next);
        self.fronts.insert(
            front,
            Front {
                epoch,
                next,
                lost: false,
            },
        );
    }

    fn lose(&mut self, at: LogTime, front: NodeId, epoch: u64, limits: Limits) {
        let Some(known) = self.fronts.get_mut(&front) else {
            return;
        };
        if known.epoch == epoch && !known.lost {
            known.lost = true;
            self.orphan_all_of(at, front, limits);
        }
    }

    fn orphan_all_of(&mut self, at: LogTime, front: NodeId, limits: Limits) {
        let sids: Vec<Sid> = self
            .users
            .values()
            .filter(|user| user.home.front() == Some(front))
            .map(|user| user.sid)
            .collect();
        for sid in sids {
            self.orphan(at, sid, limits);
        }
    }

    fn orphan(&mut self, at: LogTime, sid: Sid, limits: Limits) {
        if let Some(user) = self.users.get_mut(&sid)
            && user.home.front().is_some()
        {
            user.home = Home::Orphan {
                until_unix_ms: at.unix_ms.saturating_add(limits.grace_ms.into()),
            };
            self.orphans += 1;
        }
    }

    fn batch(
        &mut self,
        at: LogTime,
        front: NodeId,
        epoch: u64,
        first: u64,
        events: Vec<Event>,
        limits: Limits,
    ) {
        let Some(known) = self.fronts.get_mut(&front) else {
            return;
        };
        if known.epoch != epoch || known.lost || first > known.next {
            return;
        }
        let skipped = known.next - first;
        known.next = known.next.max(first.saturating_add(events.len() as u64));
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        for event in events.into_iter().skip(skipped) {
            self.event(at, front, event, limits);
        }
    }

    fn event(&mut self, at: LogTime, front: NodeId, event: Event, limits: Limits) {
        let is_home = |sid: &Sid| {
            self.users
                .get(sid)
                .is_some_and(|user| user.home.front() == Some(front))
        };
        match event {
            Event::Borrow { count } => {
                let block = SidBlock {
                    first: self.next_sid,
                    count: count.min(SIDS_LENT_MAX),
                };
                self.next_sid = self.next_sid.wrapping_add(block.count.into());
                self.effects.push(Effect::Lent { front, block });
            }
            Event::Claim(claim) => self.claim(at, front, *claim, limits),
            Event::Update { sid, fields } if is_home(&sid) => self.update(at, sid, &fields),
            Event::Say {
                sid,
                text,
                third_person,
            } if is_home(&sid) => {
                self.say(at, sid, &text, third_person, limits);
            }
            Event::Leave { sid, departure } if is_home(&sid) => self.depart(sid, departure),
            Event::Release { sid } if is_home(&sid) => self.orphan(at, sid, limits),
            Event::Order { sid, order } if is_home(&sid) => {
                self.order_from_inside(at, front, sid, order, limits)
            }
            Event::CallBot {
                sid,
                bot,
                text,
                is_private,
            } if is_home(&sid) => self.call_bot(sid, bot, text, is_private),
            // The user has left, or has moved to another front.
            _ => {}
        }
    }

    fn say(&mut self, at: LogTime, sid: Sid, text: &str, third_person: bool, limits: Limits) {
        let Some(user) = self.users.get(&sid) else { return };
        if self.mute_of(user).is_some() {
            return;
        }
        let said = ChatLine {
            number: self.effects.next(),
            unix_ms: self.wall_ms(at.unix_ms),
            sid,
            nick: user.nick.clone(),
            text: text.into(),
            third_person,
        };
        self.publish(Activity::of(ActivityKind::Chat, user, said.text.clone()));
        self.add_to_chat(said, &limits);
    }

    fn add_to_chat(&mut self, said: ChatLine, limits: &Limits) {
        self.effects.push(Effect::Said(said.clone()));
        self.history.push_back(said);
        let kept = limits.history_lines_max.min(HISTORY_LINES_MAX);
        while self.history.len() > usize::from(kept) {
            self.history.pop_front();
        }
    }

    fn depart(&mut self, sid: Sid, departure: Departure) {
        if let Some(user) = self.remove(sid) {
            let link = user.home.link();
            self.end_visit(&user, &departure.to_string());
            self.effects.push(Effect::Left { sid, link, departure });
        }
    }

    fn expire(&mut self, at: LogTime) {
        let over = |until: Option<u64>| until.is_some_and(|until| until <= at.unix_ms);
        let ended: Vec<Sid> = self
            .users
            .values()
            .filter(|user| over(user.orphan_until()))
            .map(|user| user.sid)
            .collect();
        for sid in ended {
            self.depart(sid, Departure::Lost);
        }
        self.bans.expire(at.unix_ms);
        self.ban_links.retain(|id, _| self.bans.contains_key(id));
        self.mutes.retain(|_, mute| !over(mute.until_unix_ms));
        self.forget_lifted_mutes();
        self.expire_visits();
    }

    fn admit(&mut self, user: User) {
        self.by_nick.insert(user.folded_nick.clone(), user.sid);
        self.by_cid.insert(user.cid, user.sid);
        self.by_address.insert(&user);
        self.orphans += u32::from(user.orphan_until().is_some());
        self.users.insert(user.sid, Box::new(user));
    }

    fn remove(&mut self, sid: Sid) -> Option<User> {
        let user = *self.users.remove(&sid)?;
        self.by_nick.remove(&user.folded_nick);
        self.superseded.remove(&sid);
        self.by_cid.remove(&user.cid);
        self.by_address.remove(&user);
        self.orphans -= u32::from(user.orphan_until().is_some());
        Some(user)
    }
}

/// The form of a nick in which it is compared with others: in NFC, and case-folded unless `exact_nicks` is
/// set.
#[must_use]
pub fn folded(nick: &str, limits: &Limits) -> String {
    fold_nick(nick, limits.exact_nicks)
}

impl State for AdcState {
    type Command = Command;
    type Outcome = Outcome;
    const SERVICE: &'static str = "adc";

    fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    fn apply(&mut self, at: LogTime, command: Command) -> Outcome {
        self.now_ms = at.unix_ms;
        match command {
            Command::Open { front, epoch, limits } => self.open(at, front, epoch, limits),
            Command::Batch {
                front,
                epoch,
                first,
                events,
                limits,
            } => self.batch(at, front, epoch, first, events, limits),
            Command::Lose { fronts, limits } => {
                for (front, epoch) in fronts {
                    self.lose(at, front, epoch, limits);
                }
            }
            Command::Expire => self.expire(at),
            Command::KeepVisits { for_ms } => self.keep_visits(for_ms),
            Command::Reseal(pairs) => {
                let next: BTreeMap<_, _> = pairs.iter().map(|(former, next)| (&former.0, next)).collect();
                self.reseal_some(|_, sealed| next.get(&sealed.0).copied().cloned());
            }
            Command::AddCertificate(certificate) => self.extend().add_certificate(certificate),
            Command::Order { by, order, limits } => {
                return Outcome::Ordered(self.order(at, &by, Class::Owner, order, limits));
            }
        }
        Outcome::Applied
    }

    fn describe(command: &Command) -> EntrySummary {
        describe::describe(command)
    }

    fn snapshot(&self) -> Vec<u8> {
        let snapshot = Snapshot {
            fronts: self.fronts.clone(),
            next_sid: self.next_sid,
            users: self.users().cloned().collect(),
            accounts: self.accounts.clone(),
            bans: self.bans.clone(),
            last_ban: self.last_ban,
            mutes: self.mutes.clone(),
            topic: self.topic.clone(),
            history: self.history.clone(),
            audit: self.audit.clone(),
            effects: self.effects.next(),
        };
        let encoded = if !self.bots.is_empty() {
            postcard::to_extend(
                &(
                    snapshot,
                    &self.listed,
                    &self.extension,
                    &self.ban_links,
                    &self.bots,
                ),
                vec![SNAPSHOT_VERSION_BOTS],
            )
        } else if !self.ban_links.is_empty() {
            postcard::to_extend(
                &(snapshot, &self.listed, &self.extension, &self.ban_links),
                vec![SNAPSHOT_VERSION_LINKED],
            )
        } else if let Some(extension) = &self.extension {
            postcard::to_extend(
                &(snapshot, &self.listed, extension),
                vec![SNAPSHOT_VERSION_EXTENDED],
            )
        } else if self.listed.is_empty() {
            postcard::to_extend(&snapshot, vec![SNAPSHOT_VERSION])
        } else {
            postcard::to_extend(&(snapshot, &self.listed), vec![SNAPSHOT_VERSION_LISTED])
        };
        encoded.expect("a vector takes any bytes, and every length is known")
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let unreadable = |reason: String| RestoreError { reason };
        let decoded = match bytes.split_first() {
            Some((version @ (&SNAPSHOT_VERSION | &SNAPSHOT_VERSION_LISTED), body)) => {
                legacy::decode(*version, body)
                    .map(|((snapshot, listed), rest)| ((snapshot, listed, None, BTreeMap::new()), rest))
            }
            Some((&SNAPSHOT_VERSION_EXTENDED, body)) => {
                postcard::take_from_bytes(body).map(|((snapshot, listed, extension), rest)| {
                    ((snapshot, listed, Some(extension), BTreeMap::new()), rest)
                })
            }
            Some((&(SNAPSHOT_VERSION_LINKED | SNAPSHOT_VERSION_BOTS), body)) => {
                postcard::take_from_bytes(body)
            }
            Some((version, _)) => {
                return Err(unreadable(format!(
                    "ADC state has version {version}, this binary reads {SNAPSHOT_VERSION} to \
                     {SNAPSHOT_VERSION_BOTS}"
                )));
            }
            None => return Err(unreadable("ADC state is empty".to_owned())),
        };
        let undecodable = |error: postcard::Error| unreadable(format!("ADC state does not decode: {error}"));
        let ((snapshot, listed, extension, ban_links), rest) = decoded.map_err(undecodable)?;
        let (bots, rest) = match bytes.first() {
            Some(&SNAPSHOT_VERSION_BOTS) => postcard::take_from_bytes(rest).map_err(undecodable)?,
            _ => (BTreeMap::new(), rest),
        };
        if !rest.is_empty() {
            return Err(unreadable(format!("{} bytes follow the ADC state", rest.len())));
        }
        let mut state = Self {
            fronts: snapshot.fronts,
            next_sid: snapshot.next_sid,
            accounts: snapshot.accounts,
            listed,
            ban_links,
            last_ban: snapshot.last_ban,
            mutes: snapshot.mutes,
            bots,
            topic: snapshot.topic,
            history: snapshot.history,
            audit: snapshot.audit,
            extension,
            effects: Effects::starting_at(snapshot.effects),
            ..Self::default()
        };
        for (id, ban) in snapshot.bans {
            state.bans.insert(id, ban);
        }
        for user in snapshot.users {
            state.admit(user);
        }
        Ok(state)
    }
}
