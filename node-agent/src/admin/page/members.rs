//! The status page's overview of the group: a health summary, alarms, and a table of the members.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::time::Duration;

use operator_api::MemberStatus;
use operator_api::admin::{GroupMember, MemberDetail, Role};
use replication::NodeId;

use super::Tone;
use super::others::PeerStatus;
use super::text::{Text, count, size, span};

/// The group's state, from this member's status and the responses of the others.
pub(super) struct Group<'a> {
    own: &'a MemberStatus,
    detail: &'a MemberDetail,
    responses: &'a BTreeMap<NodeId, PeerStatus>,
    /// The leader's status, if it responded.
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
        // Two members may claim to lead if a deposed one has not noticed yet.
        let leaders = others.chain([own]).filter(|status| status.leads());
        Self {
            own,
            detail,
            responses,
            leader: leaders.max_by_key(|status| status.term),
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

    /// The state of the group in a sentence or two.
    pub(super) fn verdict(&self) -> (Tone, String) {
        let members = &self.detail.members;
        if self.own.role == Role::Cache {
            let verdict = "This is an edge cache: it serves what it has, even if its group is unreachable.";
            return (Tone::Good, verdict.to_owned());
        }
        if members.is_empty() {
            return (Tone::Bad, "This member has not joined a group yet.".to_owned());
        }
        let voters = members.iter().filter(|member| member.voter);
        let (mut all, mut responding) = (0, 0);
        for voter in voters {
            all += 1;
            responding += usize::from(self.status(voter.node_id).is_some());
        }
        let majority = all / 2 + 1;
        let responses = match (responding, all) {
            (1, 1) => "No other member votes.".to_owned(),
            _ if responding == all => format!("All {all} voting members respond."),
            _ => format!("{responding} of {all} voting members respond."),
        };
        match (self.leader, responding.checked_sub(majority)) {
            (Some(leader), Some(spare)) => {
                let spare = match spare {
                    0 if all == 1 => "The group stops if this member fails.".to_owned(),
                    0 => "The group cannot tolerate a further failure.".to_owned(),
                    1 => "The group tolerates the failure of one of them.".to_owned(),
                    more => format!("The group tolerates the failure of {more} of them."),
                };
                let tone = if responding == all { Tone::Good } else { Tone::Bad };
                (tone, format!("{} leads. {responses} {spare}", leader.name))
            }
            (Some(leader), None) => (Tone::Bad, format!("{} leads. {responses}", leader.name)),
            (None, Some(_)) => (
                Tone::Bad,
                format!("There is no leader at this moment. {responses}"),
            ),
            (None, None) => (
                Tone::Bad,
                format!("There is no leader. {responses} A quorum needs {majority}."),
            ),
        }
    }

    /// Writes the alarms of all members.
    pub(super) fn write_alarms(&self, page: &mut String) -> fmt::Result {
        for member in [self.own]
            .into_iter()
            .chain(self.detail.members.iter().filter_map(|member| {
                let is_own = self.own.node_id == Some(member.node_id);
                self.status(member.node_id).filter(|_| !is_own)
            }))
        {
            if let Some(alarm) = member.detail.as_ref().and_then(|detail| detail.alarm.as_ref()) {
                let (name, alarm) = (Text(&member.name), Text(alarm));
                writeln!(
                    page,
                    "<p class=\"card alarm\" role=\"alert\">{name} needs help: {alarm}</p>"
                )?;
            }
        }
        for trouble in self
            .detail
            .neighbours
            .iter()
            .flat_map(|neighbours| &neighbours.troubles)
        {
            writeln!(
                page,
                "<p class=\"card alarm\" role=\"alert\">{}</p>",
                Text(trouble)
            )?;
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
            Some(status) => status.role.to_string(),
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
