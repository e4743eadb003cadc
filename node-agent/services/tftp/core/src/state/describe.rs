//! Human-readable descriptions of commands, for inspecting the Raft log.

use replication::EntrySummary;

use super::{Command, NewSession};
use crate::inventory::Change;

pub(super) fn describe(command: &Command) -> EntrySummary {
    let one = |what, subject: String| EntrySummary::of([(what, Some(subject))]);
    let many = |what, count| EntrySummary::of(std::iter::repeat_n((what, None::<&str>), count));
    let download = |session: &NewSession| format!("{} to {}", session.path, session.key.peer());
    let (imported, removed) = ("file imported from a source", "file removed from its source");
    match command {
        Command::Put { files, .. } => {
            EntrySummary::of(files.iter().map(|file| ("file stored", Some(&file.path))))
        }
        Command::PutNew { file, .. } => one("file uploaded", file.path.to_string()),
        Command::PutFrom { source, file, .. } => one(imported, format!("{} from {source}", file.path)),
        Command::ChangeFrom {
            source, put, remove, ..
        } => {
            let put = put.iter().map(|file| (imported, &file.path));
            let changes = put.chain(remove.iter().map(|path| (removed, path)));
            EntrySummary::of(changes.map(|(what, path)| (what, Some(format!("{path} from {source}")))))
        }
        Command::By { command, .. } => describe(command),
        Command::Undelete { ids, .. } => many("file undeleted", ids.len()),
        Command::Purge { ids } => many("file purged from the trash", ids.len()),
        Command::Source { source, .. } => one("state of a source recorded", source.clone()),
        Command::Boot(change) => many(describe_boot(change), 1),
        Command::Remove { path } => one("file removed", path.to_string()),
        Command::RemoveFrom { source, path } => one(removed, format!("{path} from {source}")),
        Command::Open { session, .. } => one("download started", download(session)),
        Command::OpenMade { session, .. } => {
            one("download of a rendered template started", download(session))
        }
        Command::Checkpoint { positions } => many("download checkpoint", positions.len()),
        Command::Close { sessions } => many("download ended", sessions.len()),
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
