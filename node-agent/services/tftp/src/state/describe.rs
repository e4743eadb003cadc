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
            "file taken from a source",
            Some(format!("{} of {source}", file.path)),
        )]),
        Command::Remove { path } => Words::of([("file removed", Some(path))]),
        Command::RemoveFrom { source, path } => Words::of([(
            "file removed, as its source has none",
            Some(format!("{path} of {source}")),
        )]),
        Command::Open { session, .. } => Words::of([(
            "download begins",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::OpenMade { session, .. } => Words::of([(
            "download of a file made for its client begins",
            Some(format!("{} to {}", session.path, session.key.peer())),
        )]),
        Command::Checkpoint { positions } => {
            Words::of(positions.iter().map(|_| ("progress of a download", None::<&str>)))
        }
        Command::Close { sessions } => Words::of(sessions.iter().map(|_| ("download ends", None::<&str>))),
    }
}
