//! `quorate-agent changes`: lists an archive's changes in words. It replays the log, because only the state knows how
//! many keys a command has deleted.

use std::io::{self, Write};
use std::ops::ControlFlow::{Break, Continue};
use std::path::Path;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use replication::{ArchivedEntry, Replay, StateChange};
use serde_json::json;
use uuid::Uuid;

use super::dates::Dates;
use super::recovery::Recovery;
use super::replay::{End, Replayed};
use super::timeline::{RecoveryTarget, Start, unix_ms};
use crate::archive::{Archive, ArchiveArgs};
use crate::note;
use crate::part::NameFilter;

/// The arguments of `quorate-agent changes`.
#[derive(Debug, clap::Args)]
pub struct ChangesArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// List the changes from this time on, such as `2026-12-21T09:36:15Z`, or `2h` ago; by default all.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<u64>,
    /// List the changes up to this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<u64>,
    #[command(flatten)]
    names: NameFilter,
    /// List only deletions of keys and files.
    #[arg(long)]
    deletions: bool,
    /// Print each line as JSON, with the fields `time`, `index` and `changes`.
    #[arg(long)]
    json: bool,
}

fn time(text: &str) -> Result<u64, String> {
    base::parse::time(text, Some(Timestamp::now())).map(unix_ms)
}

impl ChangesArgs {
    /// Writes the list, oldest first. `dir` holds temporary files. Fails at the end if a segment was unreadable.
    pub async fn print(
        &self,
        keys: operator_api::config::GroupKeys,
        dir: &Path,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        ensure!(
            self.until.is_none() || self.since <= self.until,
            "--since is later than --until"
        );
        let mut config = self.archive.config().context("name an --archive")?;
        config.group_keys = keys;
        let archive = &Archive::open_existing(&config).await?;
        let (history, scratch) = (&archive.history().await?, &dir.join("backup"));
        let (recovery, mut is_whole) = (
            Recovery {
                archive,
                history,
                scratch,
            },
            true,
        );
        for timeline in recovery.timelines(None)? {
            note(format_args!(
                "timeline {timeline}; each line names the moment just before its changes, for --to"
            ));
            is_whole &= self.print_timeline(recovery, timeline, out).await?;
        }
        ensure!(
            is_whole,
            "the list is incomplete, because a part of the archive cannot be read"
        );
        Ok(())
    }

    async fn print_timeline(
        &self,
        recovery: Recovery<'_>,
        timeline: Uuid,
        out: &mut dyn Write,
    ) -> anyhow::Result<bool> {
        let (since, until) = (self.since.unwrap_or(0), self.until.unwrap_or(u64::MAX));
        let (bases, mut reached, mut is_whole) = (starts_with_log(recovery, timeline).await?, None, true);
        for base in &bases[bases.iter().rposition(|base| base.unix_ms < since).unwrap_or(0)..] {
            if Some(base.index) <= reached {
                continue;
            }
            if let Some(index) = reached {
                note(format_args!(
                    "the changes from index:{index} to {} are unknown",
                    RecoveryTarget::Time(base.unix_ms)
                ));
            }
            let mut state = Replayed::open(recovery.archive, base, recovery.scratch).await?;
            state.replay.describe_changes();
            state.dates = Some(Dates::after(&state.replay, timeline, recovery.archive).await?);
            let noun = if crate::decoder::has_files(&state.replay.header().service) {
                ensure!(
                    !self.names.prefix().starts_with('/'),
                    "no file matches this --prefix: names have no leading slash"
                );
                "file"
            } else {
                "key"
            };
            let mut lines = Lines {
                noun,
                is_json: self.json,
                open: Vec::new(),
                out,
            };
            let mut take = |replay: &mut Replay, entry: ArchivedEntry, now: u64| {
                // A rotation of keys has no timestamp, and changes no data.
                if entry.unix_ms == 0 {
                    return Ok(Continue(()));
                }
                let changes = replay.apply(&entry)?;
                for change in changes
                    .into_iter()
                    .filter(|change| (since..=until).contains(&now) && self.shows(change))
                {
                    lines.add(now, entry.index, change, self.names.prefix().len())?;
                }
                Ok(if now > until && entry.wall_offset_ms().is_some() {
                    Break(())
                } else {
                    Continue(())
                })
            };
            let end = state.play(recovery.archive, &mut take).await?;
            lines.flush()?;
            reached = Some(state.index);
            match end {
                End::Stopped => break,
                End::Complete => {}
                End::Gap => note(format_args!("the archive has a gap after index:{}", state.index)),
                End::Diverged => {
                    note(format_args!("another history follows index:{}", state.index));
                    is_whole = false;
                }
                End::Unreadable(error) => {
                    note(format_args!("{error:#}"));
                    is_whole = false;
                }
            }
        }
        Ok(is_whole)
    }

    fn shows(&self, change: &StateChange) -> bool {
        match change {
            StateChange::Deleted(name) => self.names.matches(name),
            StateChange::Stored(name) => !self.deletions && self.names.matches(name),
            StateChange::Other(words) => {
                !self.deletions && self.names.prefix().is_empty() && self.names.matches(words)
            }
            _ => false,
        }
    }
}

/// The backups of a timeline that lie in a recoverable period, and that a restore would accept.
async fn starts_with_log(recovery: Recovery<'_>, timeline: Uuid) -> anyhow::Result<Vec<Start>> {
    let mut starts = recovery.history.starts(timeline);
    let periods = recovery.archive.periods(&starts).await?;
    if starts.iter().any(|start| !recovery.archive.accepts(start.key)) {
        note(format_args!(
            "changes from before the archive's first key are not listed: omit the key to see them"
        ));
    }
    starts.retain(|start| {
        let index = RecoveryTarget::Index(start.index);
        recovery.archive.accepts(start.key) && periods.iter().any(|period| period.contains(index))
    });
    Ok(starts)
}

/// Joins the changes of one second that do the same in the same folder.
struct Lines<'a> {
    noun: &'static str,
    is_json: bool,
    open: Vec<Line>,
    out: &'a mut dyn Write,
}

struct Line {
    unix_ms: u64,
    index: u64,
    /// Empty for a change that has words of its own.
    verb: &'static str,
    folder: String,
    /// The name, or the longest folder that has all names.
    shared: String,
    is_one_name: bool,
    count: u64,
}

impl Lines<'_> {
    /// A name's folder ends with the first slash after its first `skipped` bytes and one more.
    fn add(&mut self, unix_ms: u64, index: u64, change: StateChange, skipped: usize) -> io::Result<()> {
        if self
            .open
            .first()
            .is_some_and(|line| line.unix_ms / 1000 != unix_ms / 1000)
            || self.open.len() == OPEN_LINES_MAX
        {
            self.flush()?;
        }
        let (verb, name) = match change {
            StateChange::Stored(name) => ("stored", name),
            StateChange::Deleted(name) => ("deleted", name),
            StateChange::Other(words) => ("", words),
            _ => return Ok(()),
        };
        let slash = name.match_indices('/').find(|(at, _)| *at > skipped);
        let folder = if verb.is_empty() {
            &name
        } else {
            slash.map_or("", |(at, _)| &name[..at])
        };
        match self
            .open
            .iter_mut()
            .find(|line| line.verb == verb && line.folder == folder)
        {
            Some(line) => {
                line.count += 1;
                if line.shared != name {
                    let same = line
                        .shared
                        .bytes()
                        .zip(name.bytes())
                        .take_while(|(one, other)| one == other)
                        .count();
                    let slash = name.as_bytes()[..same].iter().rposition(|byte| *byte == b'/');
                    line.shared.truncate(slash.map_or(0, |at| at + 1));
                    line.is_one_name = false;
                }
            }
            None => self.open.push(Line {
                unix_ms,
                index,
                verb,
                folder: folder.to_owned(),
                shared: name,
                is_one_name: true,
                count: 1,
            }),
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        for line in self.open.drain(..) {
            let (verb, noun, count, name) = (
                line.verb,
                self.noun,
                grouped(line.count),
                base::printable(&line.shared),
            );
            let times = if line.count > 1 {
                format!(" ({count} times)")
            } else {
                String::new()
            };
            let words = match line.is_one_name {
                true if verb.is_empty() => format!("{name}{times}"),
                true => format!("{verb} the {noun} {name}{times}"),
                false if name.is_empty() => format!("{verb} {count} {noun}s"),
                false => format!("{verb} {count} {noun}s under {name}"),
            };
            let (time, index) = (RecoveryTarget::Time(line.unix_ms).to_string(), line.index - 1);
            match self.is_json {
                true => writeln!(
                    self.out,
                    "{}",
                    json!({"time": time, "index": index, "changes": words})
                )?,
                false => writeln!(self.out, "{time}  index:{index}  {words}")?,
            }
        }
        Ok(())
    }
}

/// A number with commas between its thousands.
fn grouped(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

/// Maximum number of lines that still collect changes.
const OPEN_LINES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_as_json_names_the_moment_before_it() {
        let mut out = Vec::new();
        let mut lines = Lines {
            noun: "key",
            is_json: true,
            open: Vec::new(),
            out: &mut out,
        };
        lines
            .add(1000, 5, StateChange::Deleted("a".to_owned()), 0)
            .unwrap();
        lines.flush().unwrap();
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&out).unwrap(),
            json!({"time": "1970-01-01T00:00:01.000Z", "index": 4, "changes": "deleted the key a"})
        );
    }
}
