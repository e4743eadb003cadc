//! Recent events, derived from changes in this member's status and counters.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::time::Duration;

use replication::{MemberInfo, NodeId, NodeStatus, Role};

use super::text::{Text, Unit, ago, count, time_of_day};
use super::{Now, Tone};

/// Maximum number of events kept. The oldest are dropped.
const EVENTS_MAX: usize = 50;
/// Equal events that follow each other within this time become one, with a count.
const MERGED_WITHIN: Duration = Duration::from_secs(60);

/// One entry in the status page's list of recent events.
#[derive(Debug, Clone, PartialEq)]
struct Event {
    /// When the event was noticed, as machine uptime. For merged events, this is the latest occurrence.
    at: Duration,
    /// When the first of the merged events was noticed.
    since: Duration,
    tone: Tone,
    /// Events of the same kind are merged; `None` keeps an event separate.
    kind: Option<&'static str>,
    says: String,
    times: f64,
}

/// The recent events, and the previous status from which the next events are derived.
#[derive(Default)]
pub(super) struct Events {
    kept: VecDeque<Event>,
    before: Option<NodeStatus>,
    /// The last leader that was reported, with its term.
    leader: Option<(NodeId, u64)>,
}

impl Events {
    /// Compares the member's status with the previous one, and records the differences as events.
    pub(super) fn look(&mut self, at: Duration, status: &NodeStatus) {
        let Some(before) = self.before.replace(status.clone()) else {
            self.tell(at, Tone::Plain, "this member started".to_owned());
            return self.changed(at, &NodeStatus::default(), status);
        };
        self.changed(at, &before, status);
    }

    fn changed(&mut self, at: Duration, before: &NodeStatus, now: &NodeStatus) {
        // Just after startup, a member may know its leader's node ID but not yet its name.
        let name = |id: NodeId| {
            now.members
                .iter()
                .find(|member| member.id == id)
                .map(|member| &member.name)
        };
        match (now.leader.and_then(|id| Some((id, name(id)?))), self.leader) {
            (Some((id, name)), told) if told != Some((id, now.term)) => {
                self.leader = Some((id, now.term));
                self.tell(
                    at,
                    Tone::Good,
                    format!("{name} leads, in term {}", count(now.term)),
                );
            }
            (None, Some((id, _))) => {
                self.leader = None;
                let name = name(id).map_or_else(String::new, |name| format!("; {name} did"));
                self.tell(at, Tone::Bad, format!("the group has no leader any more{name}"));
            }
            _ => {}
        }
        self.members(at, before, now);
        if now.snapshot_index > before.snapshot_index {
            let text = format!("snapshot up to log entry {}", count(now.snapshot_index));
            self.repeat(at, Tone::Plain, "snapshot", text, 1.0);
        }
        match (&before.alarm, &now.alarm) {
            (old, Some(alarm)) if old.as_ref() != Some(alarm) => {
                self.repeat(at, Tone::Bad, "alarm", format!("needs help: {alarm}"), 1.0);
            }
            (Some(_), None) => self.tell(at, Tone::Good, "this member's alarm has cleared".to_owned()),
            _ => {}
        }
    }

    fn members(&mut self, at: Duration, before: &NodeStatus, now: &NodeStatus) {
        let old: BTreeMap<NodeId, &MemberInfo> =
            before.members.iter().map(|member| (member.id, member)).collect();
        for member in &now.members {
            let (name, id) = (&member.name, member.id);
            let Some(old) = old.get(&id) else {
                // Report no joins for the first member list: after startup, a member learns of all existing members at
                // once.
                if !before.members.is_empty() {
                    self.tell(at, Tone::Good, format!("{name} joined as node {id}"));
                }
                continue;
            };
            if member.voter && !old.voter {
                self.tell(at, Tone::Good, format!("{name} votes from now on"));
            }
            match (&old.away, &member.away) {
                (None, Some(away)) => {
                    self.tell(at, Tone::Bad, format!("{name} is unreachable: {}", away.why));
                }
                // Only a leader knows who is unreachable. A former leader must not report members as recovered.
                (Some(_), None) if now.role == Role::Leader => {
                    self.tell(at, Tone::Good, format!("{name} is reachable again"));
                }
                _ => {}
            }
        }
        for (id, member) in old {
            if now.members.iter().all(|member| member.id != id) && !now.members.is_empty() {
                self.tell(
                    at,
                    Tone::Plain,
                    format!("{} was removed, which was node {id}", member.name),
                );
            }
        }
    }

    /// Records an event that is never merged.
    fn tell(&mut self, at: Duration, tone: Tone, says: String) {
        self.add(Event {
            at,
            since: at,
            tone,
            kind: None,
            says,
            times: 1.0,
        });
    }

    /// Records an event that may occur often, merging it with recent ones of its kind.
    pub(super) fn repeat(&mut self, at: Duration, tone: Tone, kind: &'static str, says: String, times: f64) {
        let newest = self.kept.iter_mut().rev();
        let mut recent = newest.take_while(|event| at.saturating_sub(event.since) < MERGED_WITHIN);
        if let Some(event) = recent.find(|event| event.kind == Some(kind)) {
            (event.at, event.says) = (at, says);
            event.times += times;
            return;
        }
        self.add(Event {
            at,
            since: at,
            tone,
            kind: Some(kind),
            says,
            times,
        });
    }

    fn add(&mut self, event: Event) {
        if self.kept.len() == EVENTS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(event);
    }

    /// Writes the events as a list, the newest first.
    pub(super) fn write(&self, page: &mut String, now: Now) -> fmt::Result {
        page.write_str("<section id=\"events\"><h2>Events</h2>\n")?;
        let mut newest: Vec<&Event> = self.kept.iter().collect();
        newest.sort_by_key(|event| std::cmp::Reverse(event.at));
        page.write_str("<ol class=\"card events\" tabindex=\"0\">\n")?;
        for event in newest {
            let past = now.uptime.saturating_sub(event.at);
            let past_ms = u64::try_from(past.as_millis()).unwrap_or(u64::MAX);
            let times = match event.times {
                ..=1.0 => String::new(),
                times => format!("{} × ", Unit::Number.say(times)),
            };
            writeln!(
                page,
                "<li><span class=\"soft when\">{} <small>{}</small></span> <span class=\"{}\">{times}{}</span></li>",
                ago(past),
                time_of_day(now.unix_ms.saturating_sub(past_ms)),
                event.tone.class(),
                Text(&event.says),
            )?;
        }
        page.write_str("</ol></section>\n")
    }

    #[cfg(test)]
    pub(super) fn said(&self) -> Vec<String> {
        let said = |event: &Event| format!("{} × {}", event.times, event.says);
        self.kept.iter().map(said).collect()
    }
}

#[cfg(test)]
mod tests {
    use replication::PeerOutage;

    use super::*;

    fn status(role: Role, leader: Option<NodeId>, term: u64, away: Option<NodeId>) -> NodeStatus {
        let member = |id| MemberInfo {
            id,
            name: format!("kv-{id}"),
            peer_address: String::new(),
            admin_address: String::new(),
            voter: true,
            matched_index: None,
            away: (away == Some(id)).then(|| PeerOutage {
                lasts: Duration::from_secs(2),
                why: "connection refused".to_owned(),
            }),
        };
        NodeStatus {
            node_id: Some(1),
            role,
            leader,
            term,
            members: vec![member(1), member(2), member(3)],
            ..NodeStatus::default()
        }
    }

    #[test]
    fn changes_of_leader_and_members_are_told_once() {
        let mut events = Events::default();
        let mut second = 0;
        let mut look = |events: &mut Events, status: &NodeStatus| {
            second += 1;
            events.look(Duration::from_secs(second), status);
            events.look(Duration::from_secs(second), status);
            std::mem::take(&mut events.kept)
                .into_iter()
                .map(|event| event.says)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            look(&mut events, &status(Role::Follower, Some(2), 4, None)),
            ["this member started", "kv-2 leads, in term 4"]
        );
        assert_eq!(
            look(&mut events, &status(Role::Candidate, None, 5, None)),
            ["the group has no leader any more; kv-2 did"]
        );
        assert_eq!(
            look(&mut events, &status(Role::Leader, Some(1), 6, Some(2))),
            ["kv-1 leads, in term 6", "kv-2 is unreachable: connection refused"]
        );
        assert_eq!(
            look(&mut events, &status(Role::Leader, Some(1), 6, None)),
            ["kv-2 is reachable again"]
        );
        look(&mut events, &status(Role::Leader, Some(1), 6, Some(3)));
        assert_eq!(
            look(&mut events, &status(Role::Follower, Some(2), 7, None)),
            ["kv-2 leads, in term 7"],
            "a follower does not know whether kv-3 is back"
        );
        let mut fewer = status(Role::Follower, Some(2), 7, None);
        fewer.members.pop();
        fewer.alarm = Some("the disk is full".to_owned());
        assert_eq!(
            look(&mut events, &fewer),
            [
                "kv-3 was removed, which was node 3",
                "needs help: the disk is full"
            ]
        );
    }

    #[test]
    fn refusals_are_counted_by_the_minute_and_old_events_make_room() {
        let mut events = Events::default();
        let refuse = |events: &mut Events, second| {
            let at = Duration::from_secs(second);
            events.repeat(at, Tone::Bad, "full", "refused: full".to_owned(), 2.0);
        };
        for second in [0, 30, 59, 61] {
            refuse(&mut events, second);
        }
        assert_eq!(events.said(), ["6 × refused: full", "2 × refused: full"]);
        for minute in 2..200 {
            refuse(&mut events, minute * 60);
        }
        assert_eq!(events.kept.len(), EVENTS_MAX);
    }
}
