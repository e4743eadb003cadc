//! Finds the service that can decode a backup. Everything else that a restore needs of it is in [`Recoverable`].

use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context as _;
use operator_api::ServiceKind;
use replication::{Backup, BackupHeader, Recoverable, Replay, RestoreError};

/// How the backups of one service are read.
#[derive(Debug, Clone, Copy)]
pub struct Decoder {
    kind: ServiceKind,
    replay: fn(&Backup) -> Result<Replay, RestoreError>,
    import: Option<Import>,
}

/// Converts the snapshot of another product into a backup. `now_ms` becomes the write time of its data.
pub type Import = fn(file: &Path, now_ms: u64, users: ImportedUsers) -> anyhow::Result<Backup>;

/// What happens to the users and roles of an imported snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportedUsers {
    /// They are imported, and authentication stays enabled if it was.
    Keep,
    /// Only the data is imported.
    Drop,
}

/// A backup names its service only in its header, wherever it is read. So the list belongs to the process.
static DECODERS: OnceLock<Vec<Decoder>> = OnceLock::new();

impl Decoder {
    /// The decoder of a service whose state is `S`.
    #[must_use]
    pub fn of<S: Recoverable>(kind: ServiceKind) -> Self {
        Self {
            kind,
            replay: Replay::of::<S>,
            import: None,
        }
    }

    /// Lets the service read the files that are no backups of Quorate.
    #[must_use]
    pub const fn with_import(mut self, import: Import) -> Self {
        self.import = Some(import);
        self
    }

    /// Makes this process read the backups of these services. Only the first call counts.
    pub fn install(all: impl Iterator<Item = Self>) {
        DECODERS.get_or_init(|| all.collect());
    }
}

fn installed() -> impl Iterator<Item = &'static Decoder> {
    #[cfg(test)]
    Decoder::install(crate::continuous::tests::decoders().into_iter());
    DECODERS.get().into_iter().flatten()
}

/// The service of the group that wrote the backup.
pub fn service_of(header: &BackupHeader) -> anyhow::Result<ServiceKind> {
    header.service.parse().ok().with_context(|| {
        format!(
            "the backup is for the service `{}`, which this version of quorate-agent does not know",
            header.service
        )
    })
}

/// Decodes a backup's state as a member would, so that log entries can be applied to it.
pub fn replay_of(backup: &Backup) -> anyhow::Result<Replay> {
    let kind = service_of(&backup.header)?;
    let decoder = installed().find(|decoder| decoder.kind == kind);
    Ok((decoder.with_context(|| kind.missing_feature())?.replay)(backup)?)
}

/// The service that imports other products' snapshots, with its function for that.
pub(crate) fn importer() -> anyhow::Result<(ServiceKind, Import)> {
    let found = installed().find_map(|decoder| Some((decoder.kind, decoder.import?)));
    found.context("the file was not written by `quorate-agent backup`, and this build has no service that imports other files")
}

/// Whether the service of this name has files. An unknown one has none that this binary could read.
pub(crate) fn has_files(service: &str) -> bool {
    service.parse().is_ok_and(ServiceKind::has_files)
}
