//! Keeps the group's record of one source current, and takes over the files of dropped sources.

use tftp_core::path::FilePath;
use tftp_core::state::{CLAIM_FORMAT, SourceChange, TftpState};
use tftp_server::files::FILES_PER_ENTRY_MAX;

use super::Sources;
use super::contact::Contact;
use super::held::Hashes;
use super::plan::SourceListing;
use super::source::{Copies, Source};

/// One member's side of a source's [`SourceRecord`](tftp_core::state::SourceRecord).
pub(super) struct Records {
    name: String,
    definition: String,
    /// Whether other members read another directory, or none.
    is_own_directory: bool,
    pub(super) sources: Sources,
    pub(super) contact: Contact,
    /// Whether the last sync has imported every file.
    is_imported: bool,
    /// The source's files whose names belong to another source, each with that source.
    taken: Vec<(FilePath, String)>,
}

impl Records {
    pub(super) fn new(source: &Source, sources: &Sources) -> Self {
        Self {
            name: source.settings.name().to_owned(),
            definition: source.definition.clone(),
            is_own_directory: source.member.is_some() || matches!(source.copies, Copies::Independent(_)),
            sources: sources.clone(),
            contact: Contact::default(),
            is_imported: false,
            taken: Vec::new(),
        }
    }

    /// Call this when the member's duty changes: another member may sync meanwhile.
    pub(super) fn reset(&mut self) {
        (self.contact, self.is_imported, self.taken) = Default::default();
    }

    fn member(&self) -> u64 {
        if self.is_own_directory {
            self.sources.replica.id()
        } else {
            0
        }
    }

    /// The group's files that came from this source.
    pub(super) fn files_in(&self, state: &TftpState) -> Hashes {
        let own = state.sourced().filter(|(.., source)| *source == self.name);
        Hashes::from_iter(own.map(|(path, file, _)| (path.clone(), file.content)))
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.sources.is_accepted(&self.name)
    }

    /// Compares `listing` with the group's files from this source, and returns those files.
    pub(super) fn compare(&mut self, listing: &SourceListing) -> Hashes {
        // Read both at once: an undelete changes the files and the record together.
        let (group, record) = self.sources.replica.local(|state| {
            let record = state.source_records().get(&self.name);
            (self.files_in(state), record.cloned().unwrap_or_default())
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
        self.taken = self.sources.replica.local(|state| {
            let owned = |path: &FilePath| Some((path.clone(), state.origin(path)?.to_owned()));
            conflicts.iter().filter_map(owned).collect()
        });
        self.is_imported = is_complete && !self.taken.iter().any(|(_, owner)| self.sources.is_missing(owner));
    }

    /// The changes that the group's record lacks.
    fn due(&self) -> Vec<SourceChange> {
        let record = self.sources.record(&self.name).unwrap_or_default();
        let (member, mut due) = (self.member(), Vec::new());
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
            let imported = Some(self.definition.clone());
            due.push(SourceChange::Synced { imported });
        }
        let dropped = self.taken.iter().filter(|(_, of)| self.sources.is_dropped(of));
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

    /// Whether the group's log format has claims.
    pub(super) fn can_claim(&self) -> bool {
        self.sources.replica.group_format() >= CLAIM_FORMAT
    }

    /// Takes these versions of files. Returns whether anything was committed. The next sync retries the rest.
    pub(super) async fn claim(&self, files: &[(FilePath, u64)]) -> bool {
        let mut is_changed = false;
        for part in files.chunks(FILES_PER_ENTRY_MAX).filter(|_| self.can_claim()) {
            is_changed |= self.commit(SourceChange::Claim(part.to_vec())).await;
        }
        is_changed
    }

    /// Returns whether the change was committed.
    async fn commit(&self, change: SourceChange) -> bool {
        self.sources.files.record(&self.name, change).await.is_ok()
    }
}
