//! Recent events for bots. Their numbers are the same on every member, so a bot continues after a failover.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use super::{AdcState, Class, User};
use crate::message::{Cid, fields, unescape};

/// Maximum number of events that a member keeps, and of the bytes of their texts.
pub(super) const ACTIVITIES_MAX: usize = 4096;
const TEXT_BYTES_MAX: usize = 4 << 20;

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivityKind {
    /// A user logged in.
    Login,
    /// A user's session ended.
    Departure,
    /// A user wrote in the main chat.
    Chat,
    /// An order was recorded in the audit log.
    Order,
    /// A user typed a bot's command.
    Command,
    /// A user sent a bot a private message.
    Private,
}

impl ActivityKind {
    /// The lowercase name, as the admin API shows it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Login => "login",
            Self::Departure => "departure",
            Self::Chat => "chat",
            Self::Order => "order",
            Self::Command => "command",
            Self::Private => "private",
        }
    }
}

/// An event for bots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activity {
    /// Counts from 0, without gaps.
    pub number: u64,
    /// When it happened, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// What happened.
    pub kind: ActivityKind,
    /// The user's nick, or the author of the order.
    pub nick: Arc<str>,
    /// The user's CID, address and class; `None` for an order.
    pub client: Option<(Cid, IpAddr, Class)>,
    /// For chat, the message's parameters as they were sent.
    text: Arc<str>,
    /// The name of the only token that may read this; `None` if every reader may.
    reader: Option<Arc<str>>,
}

impl Activity {
    pub(super) fn of(kind: ActivityKind, user: &User, text: Arc<str>) -> Self {
        Self {
            number: 0,
            unix_ms: 0,
            kind,
            nick: user.nick.clone(),
            client: Some((user.cid, user.address, user.class)),
            text,
            reader: None,
        }
    }

    pub(super) fn only_for(self, token: &str) -> Self {
        Self {
            reader: Some(token.into()),
            ..self
        }
    }

    /// Whether the admin token with this name may read the event. `None` stands for the group's token.
    #[must_use]
    pub fn is_for(&self, token: Option<&str>) -> bool {
        self.reader.is_none() || self.reader.as_deref() == token
    }

    pub(super) fn order(by: &str, what: &str) -> Self {
        Self {
            number: 0,
            unix_ms: 0,
            kind: ActivityKind::Order,
            nick: by.into(),
            client: None,
            text: what.into(),
            reader: None,
        }
    }

    /// The message, the command without its prefix, how the session ended, or what the order did. Empty for a login.
    #[must_use]
    pub fn text(&self) -> String {
        match self.kind {
            ActivityKind::Chat => unescape(fields(&self.text).next().unwrap_or_default()).into_owned(),
            _ => self.text.to_string(),
        }
    }
}

/// The most recent events, oldest first.
#[derive(Debug, Default)]
pub(super) struct Activities {
    kept: VecDeque<Activity>,
    text_bytes: usize,
}

impl AdcState {
    /// The number of the next event for bots.
    #[must_use]
    pub fn next_activity(&self) -> u64 {
        self.extension
            .as_ref()
            .map_or(0, |extension| extension.next_activity)
    }

    /// The events from that number on, as far as this member still has them.
    pub fn activities_since(&self, number: u64) -> impl Iterator<Item = &Activity> {
        let kept = &self.activities.kept;
        kept.range(kept.partition_point(|activity| activity.number < number)..)
    }

    /// Numbers an event, stamps it and keeps it.
    pub(super) fn publish(&mut self, mut activity: Activity) {
        let Some(extension) = &mut self.extension else {
            return;
        };
        (activity.number, activity.unix_ms) = (
            extension.next_activity,
            self.now_ms.saturating_add_signed(self.wall_offset_ms),
        );
        extension.next_activity += 1;
        let Activities { kept, text_bytes } = &mut self.activities;
        *text_bytes += activity.text.len();
        while (kept.len() == ACTIVITIES_MAX || *text_bytes > TEXT_BYTES_MAX)
            && let Some(oldest) = kept.pop_front()
        {
            *text_bytes -= oldest.text.len();
        }
        kept.push_back(activity);
    }
}
