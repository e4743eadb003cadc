//! The commands that keep files from being lost: `files history`, `undelete`, `purge`, `accept` and `keep`.

use std::collections::BTreeMap;
use std::io::Write as _;

use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use base::printable;
use clap::builder::NonEmptyStringValueParser;
use cli::output::{stderr, stdout};
use cli::{listing, table};
use jiff::Timestamp;
use operator_api::ServiceKind;
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, VERSIONS_MAX};
use tftp_core::path::FilePath;

use super::{DIGEST_CHARS, any_bytes};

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
    },
    /// Delete versions in the trash for good.
    Purge {
        #[command(flatten)]
        filter: Filter,
        /// Empty the whole trash.
        #[arg(long, conflicts_with = "Filter")]
        all: bool,
    },
    /// Let a source remove and replace the files in which it differs from the group. They go to the trash.
    Accept {
        /// The source's name.
        source: String,
    },
    /// Keep the files of a source that is not configured, as if they had been added by hand.
    Keep {
        /// The source's name.
        source: String,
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

pub(super) async fn run(leader: &Leader, command: Command) -> anyhow::Result<()> {
    let text = match &command {
        Command::History { filter, json } => {
            let source = listing::source(leader, ServiceKind::Tftp).await?;
            let versions = list(&source, filter).await?;
            if *json {
                listing::json(&versions, source.is_stale())?
            } else {
                render(&versions)
            }
        }
        Command::Undelete { filter } => undelete(leader, filter).await?,
        Command::Purge { filter, all } => {
            ensure!(
                *all || *filter != Filter::default(),
                "name a file, or give --prefix, --since, --id or --all"
            );
            let versions = list(leader, filter).await?;
            ensure!(
                *all || !versions.is_empty(),
                "{NO_MATCH}. `files rm` moves a file to the trash"
            );
            for part in versions.chunks(VERSIONS_MAX) {
                leader
                    .ask(|client, _| async move { client.purge(&selection(part)).await })
                    .await?;
            }
            format!("{} versions purged", versions.len())
        }
        Command::Accept { source } => {
            leader
                .ask(|client, _| async move { client.accept_source(source).await })
                .await?;
            format!(
                "accepted: the group follows the source {source} at its next sync, and `files history` lists what that removes"
            )
        }
        Command::Keep { source } => {
            leader
                .ask(|client, _| async move { client.keep_source(source).await })
                .await?;
            format!("the files of the source {source} now stay until you remove them")
        }
    };
    Ok(writeln!(stdout(), "{}", text.trim_end())?)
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

async fn undelete(leader: &Leader, filter: &Filter) -> anyhow::Result<String> {
    ensure!(
        *filter != Filter::default(),
        "name a file, or give --prefix, --since or --id"
    );
    let mut versions = list(leader, filter).await?;
    if filter.name.is_none() && filter.since.is_none() && filter.id.is_none() {
        // A prefix alone undoes `files rm --prefix`. It must not roll back the files that are still there.
        let current = super::with_prefix(leader, filter.prefix.as_deref().unwrap_or_default()).await?;
        versions.retain(|old| current.binary_search_by(|file| file.path.cmp(&old.path)).is_err());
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
    let versions = one_of_each(versions, filter.since.is_some());
    ensure!(!versions.is_empty(), "{NO_MATCH}");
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
    Ok(format!("{undeleted} files undeleted"))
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
    let name = filter.name.as_deref().map(FilePath::try_new).transpose()?;
    let name = name.as_ref().map(FilePath::as_str);
    let prefix = name.or(filter.prefix.as_deref()).unwrap_or_default().to_owned();
    let (mut query, mut versions) = (TrashQuery { after: 0, prefix }, Vec::new());
    loop {
        let asked = &query;
        let page = leader
            .ask(|client, _| async move { client.trash(asked).await })
            .await?;
        let is_last = page.len() < VERSIONS_MAX;
        query.after = page.last().map_or(0, |last| last.id);
        versions.extend(page.into_iter().filter(|old| {
            name.is_none_or(|name| name == old.path)
                && filter.since.is_none_or(|since| time_of(old) >= since)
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

fn time_of(old: &TrashedFile) -> Timestamp {
    Timestamp::from_millisecond(i64::try_from(old.unix_ms).unwrap_or_default()).unwrap_or_default()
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
            format!("{:.3}", time_of(old)),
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
