//! Keeps the group's record of one source current, and takes over the files of dropped sources.

use tftp_core::path::FilePath;
use tftp_core::state::{SourceChange, SourceRecord};
use tftp_server::files::FILES_PER_ENTRY_MAX;

use super::contact::Contact;
use super::held::Hashes;
use super::orphans::Orphans;
use super::plan::SourceListing;
use super::source::{Copies, Source};

/// One member's side of a source's [`SourceRecord`].
pub(super) struct Records {
    name: String,
    definition: String,
    /// Whether other members read another directory, or none.
    is_own_directory: bool,
    orphans: Orphans,
    pub(super) contact: Contact,
    /// Whether the last sync has imported every file.
    is_imported: bool,
    /// The source's files whose names belong to another source, each with that source.
    taken: Vec<(FilePath, String)>,
}

impl Records {
    pub(super) fn new(name: &str, source: &Source, orphans: &Orphans) -> Self {
        Self {
            name: name.to_owned(),
            definition: source.definition.clone(),
            is_own_directory: source.member.is_some() || matches!(source.copies, Copies::Independent(_)),
            orphans: orphans.clone(),
            contact: Contact::default(),
            is_imported: false,
            taken: Vec::new(),
        }
    }

    /// Call this when the member's duty changes: another member may sync meanwhile.
    pub(super) fn reset(&mut self) {
        (self.contact, self.is_imported, self.taken) = Default::default();
    }

    fn record(&self) -> SourceRecord {
        self.orphans.control.record(&self.name).unwrap_or_default()
    }

    /// Whether the group has a record of this source. It forgets that with the files of a dropped source.
    pub(super) fn exists(&self) -> bool {
        self.orphans.control.record(&self.name).is_some()
    }

    fn member(&self) -> u64 {
        if self.is_own_directory {
            self.orphans.control.replica.id()
        } else {
            0
        }
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.orphans.control.is_accepted(&self.name)
    }

    /// Compares `listing` with the group's files from this source, and returns those files.
    pub(super) fn compare(&mut self, listing: &SourceListing) -> Hashes {
        // Read both at once: an undelete changes the files and the record together.
        let (group, record): (Hashes, _) = self.orphans.control.replica.local(|state| {
            let own = state.sourced().filter(|(.., source)| *source == self.name);
            let own = own.map(|(path, version, _)| (path.clone(), version.content));
            (
                own.collect(),
                state
                    .source_records()
                    .get(&self.name)
                    .cloned()
                    .unwrap_or_default(),
            )
        });
        let seen = record.locations.get(&self.member()).map(String::as_str);
        self.contact.update(listing, &group, seen, record.undeleted_at);
        group
    }

    /// Describes the files that are held back since the first contact; `None` if there are none.
    pub(super) fn alarm(&self) -> Option<String> {
        let held = &self.contact.held;
        let (first, count) = (held.differing().next()?, held.differing().count());
        Some(format!(
            "it lacks {count} of the group's files or has other versions of them, including {first}. The group keeps its \
             own, as after a restore, an undelete or a new disk: copy them into the source with `files export`"
        ))
    }

    /// Notes the result of a sync. `conflicts` are the files that it skipped.
    pub(super) fn note_sync(&mut self, is_complete: bool, conflicts: &[FilePath]) {
        self.taken = self.orphans.control.replica.local(|state| {
            let taken = conflicts
                .iter()
                .filter_map(|path| Some((path.clone(), state.origin(path)?.to_owned())));
            taken.collect()
        });
        self.is_imported = is_complete && !self.taken.iter().any(|(_, owner)| self.orphans.is_missing(owner));
    }

    /// The changes that the group's record lacks.
    fn due(&self) -> Vec<SourceChange> {
        let (record, member, mut due) = (self.record(), self.member(), Vec::new());
        if let Some((location, undeleted_at)) = self.contact.established().cloned()
            && record.locations.get(&member) != Some(&location)
            && record.undeleted_at == undeleted_at
        {
            due.push(SourceChange::Seen {
                member,
                location,
                undeleted_at,
            });
        }
        if self.is_imported && record.imported.as_ref() != Some(&self.definition) && !self.is_accepted() {
            due.push(SourceChange::Synced {
                imported: Some(self.definition.clone()),
            });
        }
        let dropped = self
            .taken
            .iter()
            .filter(|(_, owner)| self.orphans.is_dropped(owner));
        let files = Vec::from_iter(dropped.take(FILES_PER_ENTRY_MAX).cloned());
        due.extend((!files.is_empty()).then_some(SourceChange::TakeOver { files }));
        due
    }

    /// Commits the changes that are due. The next call retries those that fail.
    pub(super) async fn flush(&mut self) {
        for change in self.due() {
            let takes_over = matches!(change, SourceChange::TakeOver { .. });
            if self.commit(change).await && takes_over {
                self.taken.clear();
            }
        }
    }

    /// Records that an administrator's acceptance has been carried out.
    pub(super) async fn use_up_acceptance(&self) {
        self.commit(SourceChange::Synced { imported: None }).await;
    }

    /// Returns whether the change was committed.
    async fn commit(&self, change: SourceChange) -> bool {
        let files = &self.orphans.control.files;
        files.record(&self.name, change).await.is_ok()
    }
}
