//! Reads some keys or files as they were at a moment, for copying them into a running group.

use std::path::Path;

use anyhow::{Context, ensure};
use operator_api::config::read_rules::ReadRules;

use crate::archive::{Archive, BackupSelection};
use crate::catalog::Catalog;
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

/// When an archived key was to expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// It was permanent.
    Never,
    /// By its own TTL, at this time in milliseconds since the Unix epoch.
    At(u64),
    /// With a lease.
    Lease,
}

/// The selected keys or files of an archived moment.
#[cfg_attr(
    not(feature = "tftp"),
    expect(dead_code, reason = "only files have content to fetch")
)]
pub struct Part {
    pub(crate) archive: Archive,
    pub(crate) state: Replayed,
    pub(crate) names: NameFilter,
}

impl Part {
    /// Replays the archive up to the selected moment, or reads the selected backup. `dir` holds temporary files.
    pub async fn read(selection: &BackupSelection, names: NameFilter, dir: &Path) -> anyhow::Result<Self> {
        let selection = selection.selection().context("name an --archive")?;
        ensure!(
            names.prefix.is_some(),
            "name a --prefix; an empty one selects everything"
        );
        ensure!(
            selection.to.is_some() || selection.target().is_none(),
            "name the moment with --to, or a full backup with --backup or --before"
        );
        let archive = Archive::open_existing(&selection.from.archive)?;
        let recovery = Recovery {
            archive: &archive,
            history: &Catalog::read(&archive).await?.history(),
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

    /// Each key with its value and its expiry, in key order. Fails unless the archive is a key-value store's.
    #[cfg(feature = "kv")]
    pub fn keys(&self) -> anyhow::Result<impl Iterator<Item = (&[u8], &[u8], Expiry)>> {
        let replay = &self.state.replay;
        let state: &kv_core::KvState = replay
            .state()
            .context("the archive belongs to no key-value store")?;
        let pairs = state.scan(&kv_core::Span::of_prefix(self.names.prefix().as_bytes()));
        let pairs = pairs.filter(|pair| self.names.matches(&String::from_utf8_lossy(pair.key())));
        Ok(pairs.map(|pair| {
            let expiry = match state.ends(&**pair.key()) {
                _ if state.is_leased(pair.key()) => Expiry::Lease,
                Some(log_ms) => Expiry::At(log_ms.saturating_add_signed(replay.wall_offset_ms())),
                None => Expiry::Never,
            };
            (&**pair.key(), pair.value().as_ref(), expiry)
        }))
    }

    /// The path of each file with its SHA-256 in hexadecimal, sorted. Fails unless the archive is a boot server's.
    #[cfg(feature = "tftp")]
    pub fn files(&self) -> anyhow::Result<impl Iterator<Item = (&str, String)>> {
        let state: &tftp_core::state::TftpState = self
            .state
            .replay
            .state()
            .context("the archive belongs to no boot server")?;
        let files = state
            .files()
            .filter(|(path, _)| self.names.matches(path.as_str()));
        Ok(files.map(|(path, file)| (path.as_str(), file.content.to_string())))
    }

    /// Downloads and verifies the content with these SHA-256 hashes, each into the file of that name in `dir`.
    #[cfg(feature = "tftp")]
    pub async fn fetch_files(
        &self,
        hashes: &std::collections::BTreeSet<&str>,
        dir: &Path,
    ) -> anyhow::Result<()> {
        let mut wanted = crate::services::replayed_contents(&self.state.replay);
        wanted.retain(|hash, _| hashes.contains(&*hash.to_string()));
        self.state.fetch_contents(&self.archive, wanted, Some(dir)).await
    }
}
