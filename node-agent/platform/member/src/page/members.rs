//! The status page's overview of the group: a health summary, alarms, and a table of the members.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::time::Duration;

use operator_api::MemberStatus;
use operator_api::admin::{GroupMember, MemberDetail, Role};
use operator_api::verdict::{Finding, GroupHealth, Verdict};
use replication::NodeId;

use super::Tone;
use super::others::PeerStatus;
use super::text::{Text, count, size, span};

/// A member's role. A leader that has lost its quorum is shown as a candidate, because it serves no clients.
pub(super) fn shown_role(status: &MemberStatus) -> Role {
    match status.role {
        Role::Leader if !status.leads() => Role::Candidate,
        role => role,
    }
}

/// The group's state, from this member's status and the responses of the others.
pub(super) struct Group<'a> {
    own: &'a MemberStatus,
    detail: &'a MemberDetail,
    responses: &'a BTreeMap<NodeId, PeerStatus>,
    verdict: Verdict,
    /// The status of the verdict's leader, if it responded.
    leader: Option<&'a MemberStatus>,
}

impl<'a> Group<'a> {
    pub(super) fn new(
        own: &'a MemberStatus,
        detail: &'a MemberDetail,
        responses: &'a BTreeMap<NodeId, PeerStatus>,
    ) -> Self {
        let others = responses.values().filter_map(|response| match response {
            PeerStatus::Status(status) => Some(&**status),
            PeerStatus::Unreachable(_) => None,
        });
        let mut statuses = others.chain([own]);
        let recover = format!("quorate-agent recover {}", own.service);
        let verdict = Verdict::of_statuses(statuses.clone(), &recover);
        let leader = statuses.find(|status| Some(&status.name) == verdict.leader.as_ref());
        Self {
            own,
            detail,
            responses,
            verdict,
            leader,
        }
    }

    fn status(&self, id: NodeId) -> Option<&'a MemberStatus> {
        match self.responses.get(&id) {
            _ if self.own.node_id == Some(id) => Some(self.own),
            Some(PeerStatus::Status(status)) => Some(status),
            _ => None,
        }
    }

    /// A link to the page of the leader, if that is another member.
    pub(super) fn other_leader(&self) -> Option<String> {
        let leader = self.leader?.node_id.filter(|id| Some(*id) != self.own.node_id)?;
        let member = self.detail.members.iter().find(|member| member.node_id == leader);
        member.map(|member| Link(member).to_string())
    }

    /// Writes the group's verdict, with a card for each finding.
    pub(super) fn write_verdict(&self, page: &mut String) -> fmt::Result {
        let own_alarm = Finding::alarm_of(self.own);
        let (tone, summary, findings) = if self.own.role == Role::Cache {
            let summary = "This is an edge cache: it serves what it has, even if its group is unreachable.";
            (Tone::Good, summary.to_owned(), own_alarm.as_slice())
        } else {
            let tone = match self.verdict.health {
                GroupHealth::Healthy => Tone::Good,
                GroupHealth::Degraded | GroupHealth::Down => Tone::Bad,
            };
            let summary = format!("The group is {}.", self.verdict.summary());
            (tone, summary, self.verdict.findings.as_slice())
        };
        let (tone, summary) = (tone.class(), Text(&summary));
        writeln!(page, "<p class=\"verdict {tone}\">{summary}</p>")?;
        for finding in findings {
            let kind = match finding.effect() {
                GroupHealth::Healthy => "class=\"card\"",
                GroupHealth::Degraded | GroupHealth::Down => "class=\"card alarm\" role=\"alert\"",
            };
            writeln!(page, "<p {kind}>{}</p>", Text(&finding.to_string()))?;
        }
        Ok(())
    }

    /// Writes a row for each member.
    pub(super) fn write(&self, page: &mut String) -> fmt::Result {
        page.write_str(
            "<section id=\"members\"><h2>Members</h2>\n<div class=\"card scroll\" tabindex=\"0\"><table>\n<thead><tr><th>member</th><th>part</th>\
             <th>state</th><th class=\"number\">entries behind</th><th class=\"number\">up</th><th class=\"number\">memory</th>\
             </tr></thead>\n<tbody>\n",
        )?;
        for member in &self.detail.members {
            self.write_member(page, member)?;
        }
        if self.detail.members.is_empty() {
            page.write_str("<tr><td colspan=\"6\" class=\"soft\">none yet</td></tr>\n")?;
        }
        page.write_str("</tbody></table></div></section>\n")
    }

    fn write_member(&self, page: &mut String, member: &GroupMember) -> fmt::Result {
        let status = self.status(member.node_id);
        let detail = status.and_then(|status| status.detail.as_ref());
        let part = match status {
            Some(status) => shown_role(status).to_string(),
            None if member.voter => "voter".to_owned(),
            None => "learner".to_owned(),
        };
        let leads = self
            .leader
            .is_some_and(|leader| leader.node_id == Some(member.node_id));
        let process = detail.and_then(|detail| detail.process);
        let dash = || "–".to_owned();
        let this = match self.own.node_id == Some(member.node_id) {
            true => " <span class=\"soft\">(this)</span>",
            false => "",
        };
        let (tone, state) = self.state(member);
        writeln!(
            page,
            "<tr><th scope=\"row\">{link}{this}<br><small class=\"soft\">node {id} · {address}</small></th>\
             <td><span class=\"role {part}\">{part}</span></td><td class=\"wide {tone}\">{state}</td>\
             <td class=\"number\">{behind}</td><td class=\"number\">{up}</td><td class=\"number\">{memory}</td></tr>",
            link = Link(member),
            id = member.node_id,
            address = Text(&member.admin_address),
            tone = tone.class(),
            state = Text(&state),
            behind = if leads {
                dash()
            } else {
                self.behind(member).map_or_else(dash, count)
            },
            up = process.map_or_else(dash, |process| span(Duration::from_secs(process.up_seconds))),
            memory = process.map_or_else(dash, |process| size(process.memory_bytes)),
        )
    }

    /// The leader's view of a member, or this member's own view if the leader did not respond.
    fn as_led(&self, member: &'a GroupMember) -> &'a GroupMember {
        let leader = self.leader.and_then(|leader| leader.detail.as_ref());
        let seen = leader.and_then(|leader| leader.members.iter().find(|one| one.node_id == member.node_id));
        seen.unwrap_or(member)
    }

    /// Describes a member's state. If gossip runs, this includes the failure detector's suspicion level (phi).
    fn state(&self, member: &GroupMember) -> (Tone, String) {
        let (tone, state) = self.as_reported(member);
        let mut neighbours = self
            .detail
            .neighbours
            .iter()
            .flat_map(|neighbours| &neighbours.members);
        let seen =
            neighbours.find(|seen| seen.name == member.name && self.own.node_id != Some(member.node_id));
        match seen {
            Some(seen) => (tone, format!("{state} (phi {})", seen.phi)),
            None => (tone, state),
        }
    }

    fn as_reported(&self, member: &GroupMember) -> (Tone, String) {
        let away = self.as_led(member).away.as_ref().map(|away| {
            let time = span(Duration::from_secs(away.seconds));
            format!("no response for {time}: {}", away.reason)
        });
        match (self.status(member.node_id), self.responses.get(&member.node_id)) {
            (Some(status), _) => {
                let detail = status.detail.as_ref();
                match (away, detail) {
                    (Some(away), _) => (Tone::Bad, format!("responds here, but its leader gets {away}")),
                    (None, Some(detail)) if detail.alarm.is_some() => (Tone::Bad, "needs help".to_owned()),
                    (None, Some(detail)) if !detail.ready => (Tone::Bad, "not ready".to_owned()),
                    (None, _) => (Tone::Good, "ready".to_owned()),
                }
            }
            (None, _) if away.is_some() => (Tone::Bad, away.unwrap_or_default()),
            (None, Some(PeerStatus::Unreachable(since))) => (
                Tone::Bad,
                format!("no response for at least {}", span(since.elapsed())),
            ),
            (None, _) => (Tone::Bad, "no response".to_owned()),
        }
    }

    /// How many log entries a member is behind, according to the leader.
    fn behind(&self, member: &GroupMember) -> Option<u64> {
        let last = self.leader?.detail.as_ref()?.last_log_index;
        Some(last.saturating_sub(self.as_led(member).matched_index?))
    }
}

/// A link to a member's own page.
struct Link<'a>(&'a GroupMember);

impl Display for Link<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "<a href=\"http://{}/\">{}</a>",
            Text(&self.0.admin_address),
            Text(&self.0.name)
        )
    }
}
