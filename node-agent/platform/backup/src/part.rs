//! Reads some keys or files as they were at a moment, for copying them into a running group.

use std::path::Path;

use anyhow::{Context, ensure};
use operator_api::config::read_rules::ReadRules;

use crate::archive::{Archive, BackupSelection};
use crate::continuous::access::label_of;
use crate::continuous::recovery::Recovery;
use crate::continuous::replay::Replayed;

/// The command-line options that select keys or files by name.
#[derive(Debug, Clone, clap::Args)]
pub struct NameFilter {
    /// Only the keys or files whose names have this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Only those whose names contain this text, such as `/shop/` for the objects of a Kubernetes namespace.
    #[arg(long, value_name = "TEXT")]
    containing: Option<String>,
}

impl NameFilter {
    /// The prefix of all selected names; may be empty.
    pub fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Whether this name is selected.
    pub fn matches(&self, name: &str) -> bool {
        name.starts_with(self.prefix()) && self.containing.as_ref().is_none_or(|text| name.contains(text))
    }
}

/// The selected keys or files of an archived moment.
pub struct Part {
    pub(crate) archive: Archive,
    pub(crate) state: Replayed,
    pub(crate) names: NameFilter,
}

impl Part {
    /// Replays the archive up to the selected moment, or reads the selected backup. `dir` holds temporary files.
    pub async fn read(
        selection: &BackupSelection,
        keys: operator_api::config::GroupKeys,
        names: NameFilter,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let selection = selection.selection(keys).context("name an --archive")?;
        ensure!(
            names.prefix.is_some(),
            "name a --prefix; an empty one selects everything"
        );
        ensure!(
            selection.to.is_some() || selection.target().is_none(),
            "name the moment with --to, or a full backup with --backup or --before"
        );
        let archive = Archive::open_existing(&selection.from.archive).await?;
        let recovery = Recovery {
            archive: &archive,
            history: &archive.history().await?,
            scratch: &dir.join("backup"),
        };
        let state = recovery.state(&selection).await?;
        Ok(Self {
            archive,
            state,
            names,
        })
    }

    /// Describes the group and the moment in one line.
    pub fn describe(&self) -> String {
        crate::describe(self.state.replay.header())
    }

    /// The rules that protected the selected files at that moment.
    pub fn read_rules(&self) -> Vec<ReadRules> {
        let label = label_of(self.state.replay.config()).unwrap_or_default();
        let sets = label
            .all_rules()
            .filter_map(|set| set.within(self.names.prefix()));
        sets.collect()
    }

    /// The whole state at that moment.
    pub const fn replay(&self) -> &replication::Replay {
        &self.state.replay
    }

    /// Which of its keys or files are selected.
    pub const fn names(&self) -> &NameFilter {
        &self.names
    }

    /// Downloads and verifies the content with these SHA-256 hashes, each into the file of that name in `dir`.
    pub async fn fetch_files(
        &self,
        hashes: &std::collections::BTreeSet<&str>,
        dir: &Path,
    ) -> anyhow::Result<()> {
        let mut wanted = crate::contents::replayed_contents(&self.state.replay);
        wanted.retain(|hash, _| hashes.contains(&*hash.to_string()));
        self.state.fetch_contents(&self.archive, wanted, Some(dir)).await
    }
}
