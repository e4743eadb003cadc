//! Human-readable descriptions of commands, for inspecting the Raft log.

use replication::EntrySummary;

use super::{Command, NewFile};
use crate::inventory::Change;

pub(super) fn describe(command: &Command) -> EntrySummary {
    match command {
        Command::Put { files, .. } => {
            EntrySummary::of(files.iter().map(|file| ("file stored", Some(&file.path))))
        }
        Command::PutNew {
            file: NewFile { path, .. },
            ..
        } => EntrySummary::of([("file uploaded", Some(path))]),
        Command::PutFrom { source, file, .. } => EntrySummary::of([(
            "file imported from a source",
            Some(format!("{} from {source}", file.path)),
        )]),
        Command::ChangeFrom {
            source, put, remove, ..
        } => {
            let put = put.iter().map(|file| ("file imported from a source", &file.path));
            let remove = remove.iter().map(|path| ("file removed from its source", path));
            let changes = put.chain(remove);
            EntrySummary::of(changes.map(|(what, path)| (what, Some(format!("{path} from {source}")))))
        }
        Command::By { command, .. } => describe(command),
        Command::Undelete { ids, .. } => {
            EntrySummary::of(ids.iter().map(|_| ("file undeleted", None::<&str>)))
        }
        Command::Purge { ids } => {
            EntrySummary::of(ids.iter().map(|_| ("file purged from the trash", None::<&str>)))
        }
        Command::Source { source, .. } => EntrySummary::of([("state of a source recorded", Some(source))]),
        Command::Boot(change) => EntrySummary::of([(describe_boot(change), None::<&str>)]),
        Command::Remove { path } => EntrySummary::of([("file removed", Some(path))]),
        Command::RemoveFrom { source, path } => EntrySummary::of([(
            "file removed from its source",
            Some(format!("{path} from {source}")),
        )]),
        Command::Open { session, .. } => EntrySummary::of([(
            "download started",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::OpenMade { session, .. } => EntrySummary::of([(
            "download of a rendered template started",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::Checkpoint { positions } => {
            EntrySummary::of(positions.iter().map(|_| ("download checkpoint", None::<&str>)))
        }
        Command::Close { sessions } => {
            EntrySummary::of(sessions.iter().map(|_| ("download ended", None::<&str>)))
        }
    }
}

const fn describe_boot(change: &Change) -> &'static str {
    match change {
        Change::Edit { is_dry_run: true, .. } | Change::EditOnTerms { is_dry_run: true, .. } => {
            "change of boot devices tried"
        }
        Change::Edit { .. } | Change::EditOnTerms { .. } => "boot devices changed",
        Change::PutProfile(..) => "boot profile stored",
        Change::RemoveProfile(_) => "boot profile removed",
        Change::Observe(_) => "identifiers of a machine recorded",
        Change::Confirm(_) => "one-time boot reported",
        Change::Migrate(_) => "boot scripts migrated",
        Change::MarkInstaller(_) => "boot profile marked as installing",
        Change::End(..) => "end of an installation reported",
        Change::Expire => "one-time boots expired",
        Change::Declare(_) | Change::DeclareOnTerms(..) => "boot device or profile of a resource changed",
        Change::Adopt => "safeguards of network boot put in force",
        Change::Ignore(_) => "shared identifier ignored",
        Change::Mirror { .. } => "boot devices and profiles copied",
    }
}
