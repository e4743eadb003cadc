//! Sends changes of the replicated state (effects) to the users, and completes logins.

use std::collections::BTreeMap;
use std::sync::Arc;

use adc_core::message::Sid;
use adc_core::state::{ChatLine, Class, Departure, Effect, Event, LinkId, folded};
use bytes::BytesMut;
use replication::NodeId;

use super::super::events::{Admitted, ToWorker};
use super::super::{render, roster};
use super::{Client, Hub};

/// Maximum number of effects (state changes) read at once. It bounds how long the replicated state stays locked.
const EFFECTS_READ_MAX: usize = 4096;

/// A local client whose login is committed, but which has not been notified yet.
struct Newcomer {
    sid: Sid,
    link: LinkId,
}

/// Effects and related state, read from the directory under one lock.
struct Read {
    effects: Vec<Effect>,
    /// Classes of the users that log in at this member.
    classes: BTreeMap<Sid, Class>,
    /// Recent chat history; empty if no user logs in at this member.
    history: Vec<ChatLine>,
    topic: Option<String>,
    is_all: bool,
}

impl Hub {
    /// Sends the users all effects that they have not seen yet.
    pub(super) fn tell(&mut self) {
        while let Some(read) = self.read() {
            let is_all = read.is_all;
            let mut newcomers = Vec::new();
            for effect in &read.effects {
                // Consecutive logins are completed together, so that one shared write announces them to all users.
                if !matches!(effect, Effect::Joined { .. } | Effect::Returned { .. }) {
                    self.let_in(&mut newcomers, &read);
                }
                self.effect(effect, &mut newcomers);
                self.broadcast.cursor += 1;
            }
            self.let_in(&mut newcomers, &read);
            if is_all {
                return;
            }
        }
        self.compare();
    }

    /// Reads the next effects; `None` if some of them are no longer retained.
    fn read(&self) -> Option<Read> {
        let (me, kept) = (
            self.me,
            usize::from(self.options.settings.hub.history_lines_on_join),
        );
        self.replica.local(|state| {
            let left = state.next_effect().checked_sub(self.broadcast.cursor)?;
            let effects: Vec<Effect> = state
                .effects_since(self.broadcast.cursor)
                .ok()?
                .take(EFFECTS_READ_MAX)
                .cloned()
                .collect();
            let entering: Vec<Sid> = effects.iter().filter_map(|effect| enters(effect, me)).collect();
            let class = |sid: &Sid| state.user(*sid).map_or(Class::Guest, |user| user.class);
            let history = if entering.is_empty() { 0 } else { kept };
            Some(Read {
                classes: entering.iter().map(|sid| (*sid, class(sid))).collect(),
                history: {
                    let mut last: Vec<ChatLine> = state.history().rev().take(history).cloned().collect();
                    last.reverse();
                    last
                },
                topic: state.topic().map(ToOwned::to_owned),
                is_all: effects.len() as u64 == left,
                effects,
            })
        })
    }

    fn effect(&mut self, effect: &Effect, newcomers: &mut Vec<Newcomer>) {
        match effect {
            Effect::Lent { front, block } => {
                if *front == self.me && self.sids.is_borrowing {
                    self.sids.is_borrowing = false;
                    self.sids.blocks.push_back(*block);
                    self.serve_waiting();
                }
            }
            Effect::Joined {
                sid,
                front,
                link,
                inf,
            } => newcomers.extend(self.joined(*sid, *front, *link, inf)),
            Effect::Returned {
                sid,
                front,
                link,
                changes,
            } => newcomers.extend(self.returned(*sid, *front, *link, changes.as_deref())),
            Effect::Refused { front, link, refusal } => {
                if *front == self.me {
                    self.refused(*link, refusal.clone());
                }
            }
            Effect::Updated { sid, changes } => self.updated(*sid, changes),
            Effect::Said(said) => {
                render::put_said(&mut self.broadcast.lines, said);
                self.broadcast.lines_count += 1;
            }
            Effect::Left { sid, departure, .. } => self.left(*sid, departure),
            Effect::Topic { topic } => {
                let text = topic.as_deref().unwrap_or_default();
                self.all(render::topic(text).as_bytes());
                self.all(render::notice(&format!("Topic: {text}")).as_bytes());
            }
            Effect::Answered { front, sid, text } => {
                if *front == self.me {
                    self.say_to(*sid, text);
                }
            }
            Effect::Notice { class, text } => self.say_to_class(*class, text),
            Effect::Bot { sid, inf } => self.show_bot(*sid, inf.clone()),
            Effect::BotSaid {
                front,
                from,
                to,
                text,
                is_private,
            } => {
                if *front == self.me {
                    self.deliver_from_bot(*from, *to, text, *is_private);
                }
            }
        }
    }

    /// Sends a chat message from the hub to the local users of a class, and of the classes above it.
    fn say_to_class(&mut self, class: Class, text: &str) {
        if class == Class::Guest {
            return self.all(render::notice(text).as_bytes());
        }
        let sids: Vec<Sid> = self.replica.local(|state| {
            let users = state
                .users()
                .filter(|user| user.class >= class && state.class_now(user.sid) >= class);
            users.map(|user| user.sid).collect()
        });
        for sid in sids {
            self.say_to(sid, text);
        }
    }

    /// Sends a chat message from the hub to one local user.
    pub(super) fn say_to(&mut self, sid: Sid, text: &str) {
        if let Some(link) = self.link_of(sid) {
            self.seal();
            let lines = render::notice(text).into();
            self.order(link, ToWorker::One { link, lines });
        }
    }

    fn joined(&mut self, sid: Sid, front: NodeId, link: LinkId, inf: &Arc<str>) -> Option<Newcomer> {
        roster::put_inf(&mut self.broadcast.lines, sid, inf);
        self.broadcast.lines_count += 1;
        self.roster.put(sid, inf.clone(), Some((front, link)));
        self.note_owner(sid, inf);
        (front == self.me).then_some(Newcomer { sid, link })
    }

    fn returned(&mut self, sid: Sid, front: NodeId, link: LinkId, changes: Option<&str>) -> Option<Newcomer> {
        if let Some(changes) = changes {
            roster::put_inf(&mut self.broadcast.lines, sid, changes);
            self.broadcast.lines_count += 1;
            self.roster.update(sid, changes);
        }
        let home = Some((front, link));
        if self.roster.get(sid).is_some() {
            self.roster.moved(sid, home);
        } else {
            // Cannot happen: the roster has every user that returns.
            self.roster.put(sid, changes.unwrap_or_default().into(), home);
        }
        let is_in = matches!(self.clients.get(&link), Some(Client::User { .. }));
        (front == self.me && !is_in).then_some(Newcomer { sid, link })
    }

    /// Completes the logins of local clients, which must already be in the roster. All other users are notified first.
    fn let_in(&mut self, newcomers: &mut Vec<Newcomer>, read: &Read) {
        if newcomers.is_empty() {
            return;
        }
        self.seal();
        for newcomer in newcomers.drain(..) {
            let Newcomer { sid, link } = newcomer;
            match self.clients.get(&link) {
                // The password may have changed since the challenge, and the client's first commands are waiting already.
                Some(Client::Claiming { .. })
                    if self
                        .replica
                        .local(|state| self.has_outdated_password(state, link, sid)) =>
                {
                    self.refuse(link, adc_core::state::Refusal::PasswordNeeded);
                    let departure = Departure::Left;
                    self.batcher.put(Event::Leave { sid, departure });
                }
                Some(Client::Claiming {
                    is_gone: false,
                    claim,
                    withheld,
                    ..
                }) => {
                    super::logins::log_login(claim);
                    let unpacks = claim.offer.split(' ').any(|feature| feature == "ZLIF");
                    let withheld = *withheld;
                    self.clients.insert(link, Client::User { sid });
                    self.admit(&newcomer, read, unpacks);
                    if let Some(notice) = withheld {
                        self.say_to(sid, notice);
                    }
                }
                Some(Client::User { sid: own }) if *own == sid => {}
                _ => {
                    self.clients.remove(&link);
                    let departure = Departure::Left;
                    self.batcher.put(Event::Leave { sid, departure });
                }
            }
        }
    }

    fn admit(&mut self, newcomer: &Newcomer, read: &Read, unpacks: bool) {
        let Newcomer { sid, link } = *newcomer;
        let mut welcome = String::new();
        if let Some(topic) = &read.topic {
            welcome.push_str(&render::topic(topic));
            welcome.push_str(&render::notice(&format!("Topic: {topic}")));
        }
        // Replay only the history before the cursor, because later lines reach the client as live chat. A client that
        // reconnects also needs the replay, since it may have missed lines.
        let before = read
            .history
            .iter()
            .filter(|said| said.number < self.broadcast.cursor);
        welcome.extend(before.map(render::history_line));
        if let Some((first, token)) = self.logins.second_addresses.request(sid, link) {
            welcome.extend(adc_core::session::request_second_address(
                &self.options.settings,
                first,
                &token,
            ));
        }
        let inf = self.roster.get(sid).map(|entry| entry.inf.clone());
        let inf = inf.unwrap_or_default();
        let mut own = BytesMut::new();
        roster::put_inf(&mut own, sid, &inf);
        let mut admitted = Admitted {
            link,
            sid,
            class: read.classes.get(&sid).copied().unwrap_or_default(),
            list: self.roster.list_without(sid),
            packed: if unpacks {
                self.roster.packed_list_without(sid)
            } else {
                None
            },
            own: own.freeze(),
            welcome: welcome.into(),
            features: roster::features(&inf).unwrap_or_default().to_owned(),
        };
        if let Some(bots) = self.bot_lines() {
            if let Some(packed) = &mut admitted.packed {
                packed.rest.push(bots.clone());
            }
            admitted.list.push(bots);
        }
        self.order(link, ToWorker::Admitted(Box::new(admitted)));
    }

    fn updated(&mut self, sid: Sid, changes: &str) {
        roster::put_inf(&mut self.broadcast.lines, sid, changes);
        self.broadcast.lines_count += 1;
        self.roster.update(sid, changes);
        if let (Some(features), Some(link)) = (roster::features(changes), self.link_of(sid)) {
            self.seal();
            let features = features.to_owned();
            self.order(link, ToWorker::Features { link, features });
        }
    }

    fn left(&mut self, sid: Sid, departure: &Departure) {
        let by = self.initiator(departure);
        if let Some(link) = self.link_of(sid) {
            self.clients.remove(&link);
            self.seal();
            let inf = self.roster.get(sid).map(|entry| entry.inf.clone());
            let inf = inf.unwrap_or_default();
            let lines = render::last_words(sid, &inf, departure, by, self.replica.unix_ms()).into();
            self.order(link, ToWorker::Close { link, lines });
        }
        self.log_departure(sid, departure);
        self.note_departure(sid);
        if self.roster.remove(sid).is_some() {
            self.all(render::gone(sid, departure, by).as_bytes());
        }
    }

    fn initiator(&self, departure: &Departure) -> Option<Sid> {
        match departure {
            Departure::Kicked { by, .. }
            | Departure::Redirected { by, .. }
            | Departure::RedirectedForGood { by, .. } => {
                let nick = folded(by, &self.options.limits);
                // Check the class too: a guest's nick may equal the name of an administrator who uses the admin API.
                self.replica.local(|state| {
                    let user = state.user_by_nick(&nick);
                    user.filter(|user| user.class >= Class::Operator)
                        .map(|user| user.sid)
                })
            }
            _ => None,
        }
    }

    /// Resynchronizes the users: sends them the difference between the replicated state and what they have seen. This
    /// is needed when the individual changes (effects) are unavailable: at startup, and after a snapshot was installed.
    pub(super) fn compare(&mut self) {
        let (users, bots, next, said) = self.replica.local(|state| {
            let users: BTreeMap<Sid, _> = state
                .users()
                .map(|user| (user.sid, (user.inf.clone(), roster::home(user), user.class)))
                .collect();
            let missed = state
                .history()
                .filter(|said| said.number >= self.broadcast.cursor);
            let bots = state.bots().map(|bot| (bot.sid, bot.inf())).collect();
            (
                users,
                bots,
                state.next_effect(),
                missed.cloned().collect::<Vec<_>>(),
            )
        });
        let is_start = self.roster.len() == 0 && self.clients.is_empty();
        let gone: Vec<Sid> = self
            .roster
            .iter()
            .map(|(sid, _)| sid)
            .filter(|sid| !users.contains_key(sid))
            .collect();
        for sid in gone {
            self.left(sid, &Departure::Lost);
        }
        self.show_bots(bots);
        self.broadcast.cursor = next;
        let read = Read {
            effects: Vec::new(),
            classes: users.iter().map(|(sid, user)| (*sid, user.2)).collect(),
            history: Vec::new(),
            topic: None,
            is_all: true,
        };
        for (sid, (inf, home, _)) in users {
            let claimed = home.filter(|(front, link)| *front == self.me && self.is_claiming(*link));
            let told = self.roster.get(sid).map(|entry| &*entry.inf);
            if told != Some(&*inf) && !is_start {
                roster::put_inf(&mut self.broadcast.lines, sid, &inf);
                self.broadcast.lines_count += 1;
            }
            self.note_owner(sid, &inf);
            self.roster.put(sid, inf, home);
            if let Some((_, link)) = claimed {
                self.let_in(&mut vec![Newcomer { sid, link }], &read);
            }
        }
        if !is_start {
            for said in said {
                render::put_said(&mut self.broadcast.lines, &said);
                self.broadcast.lines_count += 1;
            }
        }
    }

    fn is_claiming(&self, link: LinkId) -> bool {
        matches!(self.clients.get(&link), Some(Client::Claiming { .. }))
    }
}

/// Returns the SID of the user if the effect is a login at the member `me`.
fn enters(effect: &Effect, me: NodeId) -> Option<Sid> {
    match effect {
        Effect::Joined { sid, front, .. } | Effect::Returned { sid, front, .. } if *front == me => Some(*sid),
        _ => None,
    }
}
