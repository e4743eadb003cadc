//! The boot server's part of point-in-time recovery. Pure.

use replication::{CarryOver, Credentials, FileContent, LogTime, Recoverable, State, StateChange};

use super::{Command, NewFile, TftpState};
use crate::inventory::{Change, Target};
use crate::path::FilePath;

impl TftpState {
    /// Records a change if [`Recoverable::apply_and_describe`] is running.
    pub(super) fn note_change(&mut self, change: impl FnOnce() -> StateChange) {
        if let Some(changes) = &mut self.described {
            changes.push(change());
        }
    }

    /// The files that an applied command may have stored. `None` if it undeleted a version that has left the trash since.
    #[must_use]
    pub fn stored_by(&self, command: Command) -> Option<Vec<NewFile>> {
        match command {
            Command::Put { files, .. } | Command::ChangeFrom { put: files, .. } => Some(files),
            Command::PutFrom { file, .. } | Command::PutNew { file, .. } => Some(vec![file]),
            Command::By { command, .. } => self.stored_by(*command),
            Command::Undelete { ids, .. } => ids
                .iter()
                .map(|id| self.trashed(*id).map(NewFile::from))
                .collect(),
            Command::Remove { .. }
            | Command::RemoveFrom { .. }
            | Command::Open { .. }
            | Command::OpenMade { .. }
            | Command::Checkpoint { .. }
            | Command::Close { .. }
            | Command::Purge { .. }
            | Command::Source { .. }
            | Command::Boot(_) => Some(Vec::new()),
        }
    }
}

impl Recoverable for TftpState {
    fn apply_and_describe(&mut self, at: LogTime, command: Command) -> Vec<StateChange> {
        let (inventory, summary) = (self.inventory.changed(), Self::describe(&command));
        self.described = Some(Vec::new());
        self.apply(at, command);
        if inventory != self.inventory.changed() {
            self.note_change(|| StateChange::Other(summary.what.into()));
        }
        self.described.take().unwrap_or_default()
    }

    /// The marks of the profiles that install. A boot server's credentials are all in the configuration.
    fn carry_over(&self) -> Option<CarryOver<Self>> {
        let latest = Vec::from_iter(self.inventory.installers().cloned());
        Some(Box::new(move |earlier| {
            let missing = Vec::from_iter(
                latest
                    .iter()
                    .filter(|name| !earlier.inventory.installs(name))
                    .cloned(),
            );
            let adopt = missing.first().map(|_| Change::Adopt);
            let changes = adopt
                .into_iter()
                .chain(missing.into_iter().map(Change::MarkInstaller));
            Ok(changes.map(|change| Command::Boot(Box::new(change))).collect())
        }))
    }

    fn contents(&self) -> Vec<FileContent> {
        let files = self.files().map(|(path, version)| FileContent {
            path: path.to_string(),
            sha256: version.content.0,
            bytes: version.size,
        });
        files.collect()
    }

    fn removal_of(&self, path: &str) -> Result<Option<Command>, String> {
        let path = FilePath::try_new(path).map_err(|error| error.to_string())?;
        Ok(self.lookup(&path).is_some().then_some(Command::Remove { path }))
    }

    /// The permanent assignments, which decide who gets a profile's secrets. One-time boots wait after a restore.
    fn credentials(&self) -> Credentials {
        let assignments = self.inventory.devices_after(None).filter_map(|(name, record)| {
            match &record.assignment.as_ref()?.target {
                Target::Always(profile) => Some(format!("the boot of {name} with the profile {profile}")),
                Target::Local => Some(format!("the boot of {name} from its disk")),
                Target::Once(_) | Target::RaspberryPi => None,
            }
        });
        assignments.map(|words| (words, Vec::new())).collect()
    }
}
