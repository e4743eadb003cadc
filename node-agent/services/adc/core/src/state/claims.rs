//! Decides which logins succeed, and applies `INF` updates.

use std::net::IpAddr;
use std::sync::Arc;

use replication::{LogTime, NodeId};
use serde::{Deserialize, Serialize};

use super::records::second_address;
use super::{
    Activity, ActivityKind, AdcState, Ban, Class, Departure, Effect, Home, INF_BYTES_MAX, Limits, LinkId,
    User, folded,
};
use crate::message::{Cid, Sid, fields};

/// A login request. The client's PID, and its password where one is needed, are already verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The client's connection at its front.
    pub link: LinkId,
    /// The SID that others will know the client by.
    pub sid: Sid,
    /// The client's id, proved by its PID.
    pub cid: Cid,
    /// The nick as the client wrote it.
    pub nick: String,
    /// The client's `INF` fields, escaped, without `PD` and `CT`.
    pub inf: String,
    /// The address that the client connects from.
    pub address: IpAddr,
    /// Features that the client offered in `SUP`.
    pub offer: String,
    /// Whether the client proved the password of the nick's account.
    pub knows_password: bool,
}

/// Why a login is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The hub is full.
    Full,
    /// Another user has this nick.
    NickTaken,
    /// A user with this client id is connected already.
    CidTaken,
    /// A connected user has this SID.
    SidTaken,
    /// The nick is registered, but the client was not asked for the password, because the account was created during
    /// the login.
    PasswordNeeded,
    /// Only registered users may come in.
    RegisteredOnly,
    /// The client, its nick or its address is banned.
    Banned {
        /// The reason of the ban.
        reason: String,
        /// Seconds that the ban still lasts; `None` if it never ends.
        left_s: Option<u64>,
    },
}

impl AdcState {
    pub(super) fn claim(&mut self, at: LogTime, front: NodeId, claim: Claim, limits: Limits) {
        let link = claim.link;
        let nick = folded(&claim.nick, &limits);
        match self.admissible(at, &claim, &nick, &limits) {
            Ok(class) => self.enter(at, front, claim, nick, class),
            Err(refusal) => self.effects.push(Effect::Refused { front, link, refusal }),
        }
    }

    /// Checks whether a client may come in, and returns its class.
    fn admissible(&self, at: LogTime, claim: &Claim, nick: &str, limits: &Limits) -> Result<Class, Refusal> {
        let account = self.accounts.get(nick);
        if account.is_some() && !claim.knows_password {
            return Err(Refusal::PasswordNeeded);
        }
        let class = account.map_or(Class::Guest, |account| account.class);
        // Bans do not apply to owners, so that an owner can always lift them.
        if class < Class::Owner {
            self.check_bans(at, claim, nick)?;
        }
        if limits.registered_only && class == Class::Guest {
            return Err(Refusal::RegisteredOnly);
        }
        let is_orphan = |user: &User| user.orphan_until().is_some();
        if self.users.get(&claim.sid).is_some_and(|user| !is_orphan(user))
            || self.bot_by_sid(claim.sid).is_some()
        {
            return Err(Refusal::SidTaken);
        }
        if self.bot(&claim.nick).is_some() {
            return Err(Refusal::NickTaken);
        }
        let own = self.user_by_cid(&claim.cid);
        if own.is_some_and(|user| !is_orphan(user)) {
            return Err(Refusal::CidTaken);
        }
        if let Some(holder) = self.user_by_nick(nick)
            && holder.cid != claim.cid
        {
            // A client that knows the password owns the nick, so it displaces a disconnected user (orphan) that still
            // holds the nick.
            let is_owners = account.is_some();
            let gives_way = is_orphan(holder) && (is_owners || holder.sid == claim.sid);
            if !gives_way {
                return Err(Refusal::NickTaken);
            }
        }
        let places = limits.users_max.saturating_add(if class > Class::Guest {
            limits.reserved_places
        } else {
            0
        });
        let users = u32::try_from(self.users.len()).unwrap_or(u32::MAX);
        if own.is_none() && users >= places {
            return Err(Refusal::Full);
        }
        Ok(class)
    }

    fn check_bans(&self, at: LogTime, claim: &Claim, nick: &str) -> Result<(), Refusal> {
        let mut addresses = vec![claim.address];
        // When a member registers a connected user again, the user may already have a validated second IP address.
        // Check that address too.
        addresses.extend(second_address(claim.address, &claim.inf));
        match self.bans.find(at.unix_ms, Some((nick, claim.cid)), &addresses) {
            None => Ok(()),
            Some(ban) => Err(Refusal::Banned {
                reason: ban.reason.clone(),
                left_s: ban.left_s(at.unix_ms),
            }),
        }
    }

    /// The ban, if any, that matches a dual-stack user's second IP address at `unix_ms` (milliseconds since the Unix
    /// epoch).
    #[must_use]
    pub fn ban_of_second(&self, unix_ms: u64, sid: Sid, second: IpAddr) -> Option<&Ban> {
        // Bans do not hit owners, as in `admissible`.
        self.users.get(&sid).filter(|user| user.class < Class::Owner)?;
        self.bans.find(unix_ms, None, &[second])
    }

    fn enter(&mut self, at: LogTime, front: NodeId, claim: Claim, folded_nick: String, class: Class) {
        let mut inf = claim.inf;
        if let Some(client_type) = class.client_type() {
            inf.push_str(&format!(" CT{client_type}"));
        }
        let inf: Arc<str> = inf.into();
        let link = claim.link;
        let old = self.user_by_cid(&claim.cid).map(|user| user.sid);
        let returned = old
            .filter(|old| *old == claim.sid)
            .and_then(|sid| self.remove(sid));
        if returned.is_none() {
            // Remove stale sessions of disconnected users: this client's own session under another SID, and any session
            // that holds the requested SID.
            if let Some(old) = old {
                self.depart(old, Departure::Moved);
            }
            self.depart(claim.sid, Departure::GaveWay);
        }
        if let Some(holder) = self.by_nick.get(&folded_nick).copied() {
            self.depart(holder, Departure::GaveWay);
        }
        let sid = claim.sid;
        let is_same = |before: &User| before.folded_nick == folded_nick && before.address == claim.address;
        let is_new = !returned.as_ref().is_some_and(is_same);
        if let Some(before) = returned.as_ref().filter(|_| is_new) {
            self.end_visit(before, "returned with another nick or address");
        }
        self.effects.push(match &returned {
            Some(before) => Effect::Returned {
                sid,
                front,
                link,
                changes: difference(&before.inf, &inf).map(Arc::from),
            },
            None => Effect::Joined {
                sid,
                front,
                link,
                inf: inf.clone(),
            },
        });
        let user = User {
            sid,
            cid: claim.cid,
            nick: claim.nick.into(),
            folded_nick,
            inf,
            address: claim.address,
            offer: claim.offer,
            class,
            since_unix_ms: returned.map_or(at.unix_ms, |before| before.since_unix_ms),
            home: Home::Front { front, link },
        };
        if is_new {
            self.publish(Activity::of(ActivityKind::Login, &user, "".into()));
        }
        self.admit(user);
    }

    pub(super) fn update(&mut self, at: LogTime, sid: Sid, changes: &str) {
        let Some(user) = self.users.get(&sid) else { return };
        // An IP address in `changes` is always validated, because the session strips any address that a client sets
        // itself.
        let second = second_address(user.address, changes);
        if let Some(ban) = second.and_then(|second| self.ban_of_second(at.unix_ms, sid, second)) {
            let departure = Departure::Kicked {
                by: ban.by.clone(),
                reason: ban.reason.clone(),
                until_unix_ms: ban.until_unix_ms,
                banned: true,
            };
            self.depart(sid, departure);
            return;
        }
        let Some(user) = self.users.get_mut(&sid) else {
            return;
        };
        let merged = merged_inf(&user.inf, changes);
        if merged.len() > INF_BYTES_MAX {
            return;
        }
        let Some(changes) = difference(&user.inf, &merged) else {
            return;
        };
        self.by_address.remove(user);
        user.inf = merged.into();
        self.by_address.insert(user);
        self.effects.push(Effect::Updated {
            sid,
            changes: changes.into(),
        });
    }
}

/// The `INF` fields after `changes`; an empty value removes a field.
#[must_use]
pub fn merged_inf(inf: &str, changes: &str) -> String {
    let named = |field: &str, tag: &str| field.get(..2) == Some(tag);
    let mut merged: Vec<&str> = fields(inf).collect();
    for change in fields(changes) {
        let Some((tag, value)) = change.split_at_checked(2) else {
            continue;
        };
        let at = merged.iter().position(|field| named(field, tag));
        match (at, value.is_empty()) {
            (Some(at), true) => drop(merged.remove(at)),
            (Some(at), false) => merged[at] = change,
            (None, true) => {}
            (None, false) => merged.push(change),
        }
    }
    merged.join(" ")
}

/// The fields to send so that clients turn `before` into `after`; none if both are equal.
fn difference(before: &str, after: &str) -> Option<String> {
    let tag = |field: &'_ str| field.get(..2).map(ToOwned::to_owned);
    let mut changes: Vec<String> = fields(after)
        .filter(|field| !fields(before).any(|old| old == *field))
        .map(ToOwned::to_owned)
        .collect();
    let gone = fields(before).filter_map(tag);
    changes.extend(gone.filter(|gone| !fields(after).any(|field| field.starts_with(gone.as_str()))));
    (!changes.is_empty()).then(|| changes.join(" "))
}
