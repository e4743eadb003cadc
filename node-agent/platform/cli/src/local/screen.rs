//! The output of `local`: a live table on a terminal, otherwise one table and then the changes that matter,
//! or lines of JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

use operator_api::{MemberStatus, Role, ServiceKind};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use crate::status;

/// The output of `local`, shared by its groups.
#[derive(Debug, Clone)]
pub struct Screen(Arc<Mutex<ScreenState>>);

#[derive(Debug)]
struct ScreenState {
    form: OutputFormat,
    /// The last report of each group: its members, and a note on what it is waiting for.
    groups: BTreeMap<ServiceKind, (Vec<MemberStatus>, String)>,
    members: Vec<MemberStatus>,
    note: String,
    /// The number of table lines above the cursor.
    drawn: usize,
    /// The groups that are not ready yet.
    starting: BTreeSet<ServiceKind>,
    /// Without a terminal: when the table is printed even if a group is not ready; `None` once it is printed.
    table_due: Option<Instant>,
    /// Without a terminal: when the note is printed if it has not changed; `None` once it is printed.
    note_due: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputFormat {
    Table { color: bool },
    Lines,
    Json,
}

/// One line of JSON, as `quorate-agent status --json` prints it.
#[derive(Debug, Serialize)]
struct Listing<'a> {
    members: &'a [MemberStatus],
}

impl Screen {
    /// Selects JSON if requested, else a table on a terminal, else plain lines.
    pub(crate) fn new(json: bool) -> Self {
        let form = if json {
            OutputFormat::Json
        } else if std::io::stdout().is_terminal() {
            // `NO_COLOR` applies if it is set and not empty (https://no-color.org).
            let color = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
            OutputFormat::Table { color }
        } else {
            OutputFormat::Lines
        };
        Self::with_format(form)
    }

    /// Prints plain lines also on a terminal, so that other output can appear between them.
    pub fn lines() -> Self {
        Self::with_format(OutputFormat::Lines)
    }

    fn with_format(form: OutputFormat) -> Self {
        Self(Arc::new(Mutex::new(ScreenState {
            form,
            groups: BTreeMap::new(),
            members: Vec::new(),
            note: String::new(),
            drawn: 0,
            starting: BTreeSet::new(),
            table_due: Some(Instant::now() + TABLE_DELAY_MAX),
            note_due: None,
        })))
    }

    /// Holds the table back until this group is [ready](Self::ready).
    pub(crate) fn expect(&self, service: ServiceKind) {
        self.0.lock().starting.insert(service);
    }

    /// Shows `text` about a group that has become ready. After the last one, also suggests commands.
    pub(crate) fn ready(&self, service: ServiceKind, text: &str) {
        let mut state = self.0.lock();
        state.say(text);
        if state.starting.remove(&service) && state.starting.is_empty() {
            state.say("try `quorate-agent status`, or `kill -9` a leader's process");
        }
    }

    /// Shows a message about an event.
    pub fn say(&self, text: &str) {
        self.0.lock().say(text);
    }

    /// Shows the state of one group's members, and what the group waits for.
    pub(crate) fn show(&self, service: ServiceKind, members: Vec<MemberStatus>, note: &str) {
        let mut drawn = self.0.lock();
        drawn.groups.insert(service, (members, note.to_owned()));
        let members: Vec<_> = drawn
            .groups
            .values()
            .flat_map(|(members, _)| members)
            .cloned()
            .collect();
        let note = joined(drawn.groups.values().map(|(_, note)| note.as_str()));
        drawn.show(&members, &note);
    }
}

impl ScreenState {
    fn say(&mut self, text: &str) {
        match self.form {
            OutputFormat::Json => put(std::io::stderr(), &format!("{text}\n")),
            OutputFormat::Lines => put(std::io::stdout(), &format!("{text}\n")),
            OutputFormat::Table { color } => self.redraw(&format!("{text}\n"), color),
        }
    }

    fn show(&mut self, members: &[MemberStatus], note: &str) {
        let before = std::mem::replace(&mut self.members, members.to_vec());
        let note_before = std::mem::replace(&mut self.note, note.to_owned());
        match self.form {
            OutputFormat::Table { .. } if before == members && note_before == note => {}
            OutputFormat::Table { color } => self.redraw("", color),
            OutputFormat::Lines => put(std::io::stdout(), &self.news(&before, &note_before)),
            OutputFormat::Json => {
                if before != members
                    && let Ok(line) = serde_json::to_string(&Listing { members })
                {
                    put(std::io::stdout(), &format!("{line}\n"));
                }
            }
        }
    }

    /// What to print without a terminal, given the last report.
    fn news(&mut self, before: &[MemberStatus], note_before: &str) -> String {
        let now = Instant::now();
        let mut text = match self.table_due {
            None => changes(before, &self.members),
            Some(due) if now < due && !self.starting.is_empty() => String::new(),
            Some(_) => {
                self.table_due = None;
                status::render(&self.members)
            }
        };
        if self.note != note_before {
            self.note_due = (!self.note.is_empty()).then(|| now + NOTE_DELAY);
        }
        if self.note_due.take_if(|due| *due <= now).is_some() {
            text += &format!("{}\n", self.note);
        }
        text
    }

    /// Removes the table, and writes `above` and a new table. This is a single write, so that nothing
    /// flickers.
    fn redraw(&mut self, above: &str, color: bool) {
        let (width, height) = window();
        let lines = frame(&self.members, &self.note, width, height, color);
        // Without auto-wrap (DECAWM) each line stays on one row, even while the window is made narrower.
        let mut text = "\x1b[?25l\x1b[?7l".to_owned();
        if self.drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        text.push_str("\r\x1b[J\x1b[?7h");
        text.push_str(above);
        text.push_str("\x1b[?7l");
        for line in &lines {
            text.push_str(line);
            text.push('\n');
        }
        text.push_str("\x1b[?7h\x1b[?25h");
        self.drawn = lines.len();
        put(std::io::stdout(), &text);
    }
}

/// Joins the notes of the groups. A note that several groups have appears once.
fn joined<'a>(notes: impl Iterator<Item = &'a str>) -> String {
    let mut distinct = Vec::new();
    for note in notes {
        if !note.is_empty() && !distinct.contains(&note) {
            distinct.push(note);
        }
    }
    distinct.join("; ")
}

/// The lines of the table and the note, clipped to the terminal's size.
fn frame(members: &[MemberStatus], note: &str, width: usize, height: usize, color: bool) -> Vec<String> {
    if members.is_empty() {
        return Vec::new();
    }
    let table = status::render(members);
    let colors = std::iter::once("1").chain(members.iter().map(color_of));
    let rows = table.lines().zip(colors);
    let note = (!note.is_empty()).then_some((note, "33"));
    rows.chain(note)
        // One row stays free for the cursor, below the table.
        .take(height.saturating_sub(1))
        .map(|(line, paint)| {
            let line: String = line.chars().take(width).collect();
            if color && !paint.is_empty() {
                format!("\x1b[{paint}m{line}\x1b[0m")
            } else {
                line
            }
        })
        .collect()
}

/// The SGR color code of a member's row: green for the leader, red for a member that is down.
fn color_of(member: &MemberStatus) -> &'static str {
    match (member.pid, member.role) {
        (None, _) => "31",
        (_, Role::Leader) => "32",
        _ => "",
    }
}

/// Names new leaders, new processes, and members that have left. The supervisor reports those that die.
fn changes(before: &[MemberStatus], now: &[MemberStatus]) -> String {
    let mut text = String::new();
    for member in now {
        let (name, Some(pid)) = (&member.name, member.pid) else {
            continue;
        };
        let old = before
            .iter()
            .find(|old| old.name == *name && old.pid == member.pid);
        match old.map(|old| (old.role, old.term)) {
            None => text += &format!("{name} runs as process {pid}\n"),
            Some(former) if member.role == Role::Leader && former != (Role::Leader, member.term) => {
                text += &format!("{name} is leader (term {}, process {pid})\n", member.term);
            }
            Some(_) => {}
        }
    }
    for gone in before
        .iter()
        .filter(|old| !now.iter().any(|new| new.name == old.name))
    {
        text.push_str(&format!("{} has left the group\n", gone.name));
    }
    text
}

fn window() -> (usize, usize) {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok();
    size.filter(|size| size.ws_col > 0 && size.ws_row > 0)
        .map_or(WINDOW_DEFAULT, |size| (size.ws_col.into(), size.ws_row.into()))
}

/// Writes text, and ignores errors: the group must keep running when the output is closed.
fn put(mut out: impl Write, text: &str) {
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .unwrap_or(());
}

/// Groups are normally ready within a second or two.
const TABLE_DELAY_MAX: Duration = Duration::from_secs(10);

/// A group that waits for less than this is only starting, or electing a leader.
const NOTE_DELAY: Duration = Duration::from_secs(3);

/// The size assumed for a terminal that does not report one.
const WINDOW_DEFAULT: (usize, usize) = (80, 24);

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use operator_api::ServiceKind;

    use super::*;

    fn member(number: u16, pid: Option<u32>, role: Role) -> MemberStatus {
        MemberStatus {
            service: ServiceKind::Tftp,
            name: format!("tftp-{number}"),
            node_id: (number < 2).then_some(u64::from(number) + 1),
            pid,
            role,
            term: 3,
            commit_index: 9,
            applied_index: 9,
            client_address: "127.0.0.1:6969".to_owned(),
            admin_address: format!("127.0.0.1:{}", 9401 + number),
            detail: None,
        }
    }

    fn members() -> Vec<MemberStatus> {
        vec![
            member(0, Some(10), Role::Leader),
            member(1, None, Role::Learner),
            member(2, Some(12), Role::Learner),
        ]
    }

    #[test]
    fn lines_have_one_table_and_then_only_changes_that_matter() {
        let screen = Screen::with_format(OutputFormat::Lines);
        screen.expect(ServiceKind::Tftp);
        let mut state = screen.0.lock();
        (state.members, state.note) = (members(), "waiting for tftp-2".to_owned());
        assert_eq!(state.news(&[], ""), "");
        state.starting.clear();
        assert_eq!(state.news(&members(), ""), status::render(&members()));
        state.members[2].role = Role::Follower;
        assert_eq!(state.news(&members(), ""), "");
        state.members = vec![
            member(1, Some(21), Role::Follower),
            member(2, Some(12), Role::Leader),
        ];
        expect![[r#"
            tftp-1 runs as process 21
            tftp-2 is leader (term 3, process 12)
            tftp-0 has left the group
        "#]]
        .assert_eq(&state.news(&members(), ""));
    }

    #[test]
    fn table_respects_the_window() {
        let lines = frame(&members(), "waiting for tftp-2 to catch up", 20, 24, false);
        expect![[r#"
            SERVICE  NAME    ID 
            tftp     tftp-0  1  
            tftp     tftp-1  2  
            tftp     tftp-2  -  
            waiting for tftp-2 t"#]]
        .assert_eq(&lines.join("\n"));
        assert_eq!(frame(&members(), "", 80, 3, false).len(), 2);
    }

    #[test]
    fn leader_is_green_and_a_dead_member_red() {
        let lines = frame(&members(), "", 200, 24, true);
        assert!(lines[1].starts_with("\x1b[32mtftp     tftp-0") && lines[1].ends_with("\x1b[0m"));
        assert!(lines[2].starts_with("\x1b[31m"));
        assert!(!lines[3].contains('\x1b'));
    }

    #[test]
    fn json_has_the_shape_of_status() {
        let json = serde_json::to_string(&Listing {
            members: &members()[1..2],
        })
        .unwrap();
        expect![[r#"{"members":[{"service":"tftp","name":"tftp-1","nodeId":2,"pid":null,"role":"learner","term":3,"commitIndex":9,"appliedIndex":9,"clientAddress":"127.0.0.1:6969","adminAddress":"127.0.0.1:9402"}]}"#]]
        .assert_eq(&json);
    }

    #[test]
    fn note_of_several_groups_appears_once() {
        assert_eq!(
            joined(["stopping", "", "waiting", "stopping"].into_iter()),
            "stopping; waiting"
        );
    }
}
