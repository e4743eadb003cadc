//! The commands that keep files from being lost: `files history`, `undelete`, `purge`, `accept` and `keep`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use base::printable;
use clap::builder::NonEmptyStringValueParser;
use cli::change::Changes;
use cli::output::{stderr, stdout};
use cli::{listing, table};
use jiff::Timestamp;
use operator_api::ServiceKind;
use operator_api::admin::Difference;
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, VERSIONS_MAX};
use tftp_core::path::FilePath;
use tftp_core::state::Actor;

use super::{DIGEST_CHARS, any_bytes, difference};
use crate::commands::timestamp;

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Command {
    /// List the versions in the trash: when each was removed or overwritten, and by what.
    History {
        #[command(flatten)]
        filter: Filter,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Bring files back from the trash: the newest version of each, or with --since the one of that time.
    Undelete {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        changes: Changes,
    },
    /// Delete versions in the trash for good.
    Purge {
        #[command(flatten)]
        filter: Filter,
        /// Empty the whole trash.
        #[arg(long, conflicts_with = "Filter")]
        all: bool,
        #[command(flatten)]
        changes: Changes,
    },
    /// Let a source remove and replace the files in which it differs from the group. They go to the trash.
    Accept {
        /// The source's name.
        source: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// Keep the files of a source that is not configured, as if they had been added by hand.
    Keep {
        /// The source's name.
        source: String,
        #[command(flatten)]
        changes: Changes,
    },
}

/// Selects versions in the trash.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(super) struct Filter {
    /// Only the file with this name.
    #[arg(value_parser = any_bytes())]
    name: Option<String>,
    /// Only the files whose names have this prefix.
    #[arg(long, conflicts_with = "name", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Only what was removed or overwritten since this time, such as `2026-12-21T09:36:15Z`, or in the last `30m`, `2h` or `3d`.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| base::parse::time(text, Some(Timestamp::now())))]
    since: Option<Timestamp>,
    /// Only the version with this ID, which `files history` shows.
    #[arg(long)]
    id: Option<u64>,
}

impl Filter {
    /// The prefix of all selected names.
    fn prefix(&self) -> anyhow::Result<String> {
        Ok(match &self.name {
            Some(name) => FilePath::try_new(name)?.to_string(),
            None => self.prefix.clone().unwrap_or_default(),
        })
    }
}

pub(super) async fn run(leader: &Leader, command: Command) -> anyhow::Result<ExitCode> {
    match &command {
        Command::History { filter, json } => {
            let source = listing::source(leader, ServiceKind::Tftp).await?;
            let versions = list(&source, filter).await?;
            let text = match json {
                true => listing::json(&versions, source.is_stale())?,
                false => render(&versions),
            };
            writeln!(stdout(), "{}", text.trim_end())?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Undelete { filter, changes } => undelete(leader, filter, changes)
            .await
            .and_then(|()| changes.finish()),
        Command::Purge { filter, all, changes } => purge(leader, filter, *all, changes).await,
        Command::Accept { source, changes } => accept(leader, source, changes).await,
        Command::Keep { source, changes } => keep(leader, source, changes).await,
    }
}

async fn purge(leader: &Leader, filter: &Filter, all: bool, changes: &Changes) -> anyhow::Result<ExitCode> {
    ensure!(
        all || *filter != Filter::default(),
        "name a file, or give --prefix, --since, --id or --all"
    );
    let versions = list(leader, filter).await?;
    let removal = |old: &TrashedFile| Difference::removal(&format!("version {} of {}", old.id, old.path));
    if changes.are_due(versions.iter().map(removal)) {
        for part in versions.chunks(VERSIONS_MAX) {
            leader
                .ask(|client, _| async move { client.purge(&selection(part)).await })
                .await?;
        }
    }
    match versions.len() {
        0 if !all => changes.say(format!("{NO_MATCH}. `files rm` moves a file to the trash"))?,
        count => changes.say(format!("{count} versions purged"))?,
    }
    changes.finish()
}

/// Without a flag it always accepts, because a script may have changed the source before the group has noticed.
async fn accept(leader: &Leader, source: &str, changes: &Changes) -> anyhow::Result<ExitCode> {
    let imported = leader.ask(|client, _| async move { client.is_source_imported(source).await });
    let differs = !changes.are_wanted() || !imported.await?;
    let of = format!("source {source}");
    let accepted = Difference::new(&of, "differences", None, Some("accepted".to_owned()));
    if changes.are_due(differs.then_some(accepted)) {
        leader
            .ask(|client, _| async move { client.accept_source(source).await })
            .await?;
        changes.say(format!(
            "accepted: the group follows the source {source} at its next sync, and `files history` lists what that removes"
        ))?;
    }
    changes.finish()
}

async fn keep(leader: &Leader, source: &str, changes: &Changes) -> anyhow::Result<ExitCode> {
    let mut files = super::with_prefix(leader, "").await?;
    files.retain(|file| file.source.as_deref() == Some(source));
    let of = files.iter().map(|file| format!("file {}", file.path));
    let kept = of.map(|of| Difference::new(&of, "source", Some(source.to_owned()), None));
    if changes.are_due(kept) {
        leader
            .ask(|client, _| async move { client.keep_source(source).await })
            .await?;
    }
    changes.say(format!(
        "{} files of the source {source} now stay until you remove them",
        files.len()
    ))?;
    changes.finish()
}

/// The SHA-256 of the version of `name` that has this ID.
pub(super) async fn content_of(leader: &Leader, name: &str, id: u64) -> anyhow::Result<String> {
    let filter = Filter {
        name: Some(name.to_owned()),
        id: Some(id),
        ..Filter::default()
    };
    Ok(list(leader, &filter).await?.pop().context(NO_MATCH)?.sha256)
}

async fn undelete(leader: &Leader, filter: &Filter, changes: &Changes) -> anyhow::Result<()> {
    ensure!(
        *filter != Filter::default(),
        "name a file, or give --prefix, --since or --id"
    );
    let mut versions = list(leader, filter).await?;
    ensure!(!versions.is_empty() || changes.are_wanted(), "{NO_MATCH}");
    let files = super::with_prefix(leader, &filter.prefix()?).await?;
    let current = |old: &TrashedFile| {
        let found = files.binary_search_by(|file| file.path.cmp(&old.path));
        found.ok().map(|index| files[index].sha256.as_str())
    };
    if filter.name.is_none() && filter.since.is_none() && filter.id.is_none() {
        // A prefix alone undoes `files rm --prefix`. It must not roll back the files that are still there.
        versions.retain(|old| current(old).is_none());
    }
    if filter.name.is_none() && filter.id.is_none() {
        // A device's own script wins over its later assignment, and could start an installation again.
        for script in versions.extract_if(.., |old| old.path.starts_with(tftp_server::boot::DEVICES)) {
            writeln!(
                stderr(),
                "left out, unless you name it: {}",
                printable(&script.path)
            )?;
        }
    }
    let mut versions = one_of_each(versions, filter.since.is_some());
    // A second run must not bring back what the first has replaced.
    versions.retain(|old| {
        current(old) != Some(old.sha256.as_str())
            && (filter.id.is_some() || filter.since.is_some() || old.by != Actor::Undelete.to_string())
    });
    let difference = |old: &TrashedFile| difference(&old.path, current(old), Some(&old.sha256));
    if !changes.are_due(versions.iter().filter_map(difference)) {
        return Ok(changes.say("0 files undeleted")?);
    }
    let mut lost = 0;
    for part in versions.chunks(VERSIONS_MAX) {
        let done = leader
            .ask(|client, _| async move { client.undelete(&selection(part)).await })
            .await?;
        for old in part.iter().filter(|old| done.lost.contains(&old.id)) {
            writeln!(stderr(), "left out: {}", printable(&old.path))?;
            lost += 1;
        }
    }
    let undeleted = versions.len() - lost;
    ensure!(
        lost == 0,
        "{undeleted} files undeleted, but no reachable member has an intact copy of {lost} more: the trash gives way when a disk fills"
    );
    Ok(changes.say(format!("{undeleted} files undeleted"))?)
}

/// Keeps the oldest or the newest version of each file. `versions` must be sorted by age, oldest first.
fn one_of_each(mut versions: Vec<TrashedFile>, keeps_oldest: bool) -> Vec<TrashedFile> {
    if keeps_oldest {
        versions.reverse();
    }
    let mut by_path = BTreeMap::new();
    by_path.extend(versions.into_iter().map(|old| (old.path.clone(), old)));
    by_path.into_values().collect()
}

async fn list(leader: &Leader, filter: &Filter) -> anyhow::Result<Vec<TrashedFile>> {
    let prefix = filter.prefix()?;
    let (mut query, mut versions) = (TrashQuery { after: 0, prefix }, Vec::new());
    loop {
        let asked = &query;
        let page = leader
            .ask(|client, _| async move { client.trash(asked).await })
            .await?;
        let is_last = page.len() < VERSIONS_MAX;
        query.after = page.last().map_or(0, |last| last.id);
        versions.extend(page.into_iter().filter(|old| {
            (filter.name.is_none() || old.path == query.prefix)
                && filter.since.is_none_or(|since| timestamp(old.unix_ms) >= since)
                && filter.id.is_none_or(|id| id == old.id)
        }));
        if is_last {
            return Ok(versions);
        }
    }
}

fn selection(versions: &[TrashedFile]) -> TrashSelection {
    TrashSelection {
        ids: versions.iter().map(|old| old.id).collect(),
    }
}

fn render(versions: &[TrashedFile]) -> String {
    if versions.is_empty() {
        return NO_MATCH.to_owned();
    }
    let row = |old: &TrashedFile| {
        let event = if old.is_overwritten {
            "overwritten"
        } else {
            "removed"
        };
        [
            old.id.to_string(),
            format!("{:.3}", timestamp(old.unix_ms)),
            old.path.clone(),
            old.size.to_string(),
            old.sha256.chars().take(DIGEST_CHARS).collect(),
            format!("{event} by {}", old.by),
        ]
    };
    table::render(
        ["ID", "TIME", "NAME", "BYTES", "SHA256", "EVENT"],
        &Vec::from_iter(versions.iter().map(row)),
    )
}

const NO_MATCH: &str = "the trash has no matching file";
