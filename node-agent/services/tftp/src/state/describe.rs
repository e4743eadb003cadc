//! Human-readable descriptions of commands, for inspecting the Raft log.

use replication::Words;

use super::{Command, NewFile};

pub(super) fn describe(command: &Command) -> Words {
    match command {
        Command::Put { files, .. } => Words::of(files.iter().map(|file| ("file stored", Some(&file.path)))),
        Command::PutNew {
            file: NewFile { path, .. },
            ..
        } => Words::of([("file uploaded", Some(path))]),
        Command::PutFrom { source, file, .. } => Words::of([(
            "file imported from a source",
            Some(format!("{} from {source}", file.path)),
        )]),
        Command::Remove { path } => Words::of([("file removed", Some(path))]),
        Command::RemoveFrom { source, path } => Words::of([(
            "file removed from its source",
            Some(format!("{path} from {source}")),
        )]),
        Command::Open { session, .. } => Words::of([(
            "download started",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::OpenMade { session, .. } => Words::of([(
            "download of a rendered template started",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::Checkpoint { positions } => {
            Words::of(positions.iter().map(|_| ("download checkpoint", None::<&str>)))
        }
        Command::Close { sessions } => Words::of(sessions.iter().map(|_| ("download ended", None::<&str>))),
    }
}
