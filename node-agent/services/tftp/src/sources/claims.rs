//! Gives a source its names that a command or client has stored, and the uploads that are written back to it.

use tftp_core::path::FilePath;
use tftp_server::files::Writable;

use super::held::{Hashes, Held};
use super::plan::SourceListing;
use super::records::Records;
use super::write_back;

/// One member's claims for one source.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// The names that differed when this member began to sync. Nothing says which version is the wanted one.
    held: Option<Held>,
    /// Why an upload could not be written back.
    pub(super) failure: Option<String>,
}

impl Claims {
    /// Takes the names in `listing` that have no source. `is_outdated` selects those that this member's copy must not decide.
    pub(super) async fn take(
        &mut self,
        records: &Records,
        (listing, writable): (&SourceListing, Option<&Writable>),
        is_accepted: bool,
        is_outdated: impl Fn(&FilePath) -> bool,
    ) -> bool {
        if listing.location.is_none() {
            return false;
        }
        let due = records.sources.replica.local(|state| {
            let is_pending = |path: &FilePath| {
                state.sender(path).is_some() && writable.is_some_and(|own| own.place_of(path).is_some())
            };
            let is_free = |path: &&FilePath| state.origin(path).is_none() && !is_pending(path);
            let stored = |path: &FilePath| Some((path.clone(), state.lookup(path)?.content));
            let stored = listing.files.keys().filter(is_free).filter_map(stored).collect();
            let due = self.decide(listing, stored, is_accepted).into_iter();
            let due = due.filter(|path| !is_outdated(path));
            Vec::from_iter(due.filter_map(|path| state.lookup(&path).map(|file| (path, file.version))))
        });
        records.claim(&due).await
    }

    /// Of the `stored` files that the source also has, those that it may take now.
    fn decide(&mut self, listing: &SourceListing, stored: Hashes, is_accepted: bool) -> Vec<FilePath> {
        let held = self
            .held
            .get_or_insert_with(|| Held(stored.keys().map(|path| (path.clone(), None)).collect()));
        held.0.retain(|path, _| stored.contains_key(path) && !is_accepted);
        held.update(listing, &stored);
        let is_due = |path: &FilePath| !held.0.contains_key(path) && listing.version_of(path).is_some();
        stored.into_keys().filter(is_due).collect()
    }

    /// Writes the pending uploads into the directory. Returns whether the source has got any.
    pub(super) async fn write_back(&mut self, records: &Records, writable: &Writable) -> bool {
        let Some(directory) = writable.directory.as_ref().filter(|_| records.can_claim()) else {
            return false;
        };
        let (files, mut written) = (&records.sources.files, Vec::new());
        self.failure = None;
        for (path, version, place) in files.local(|state| write_back::pending(state, writable)) {
            match write_back::write(files, directory, (&path, version, place)).await {
                Ok(()) => written.push((path, version.version)),
                Err(error) => {
                    let to = directory.display();
                    self.failure = Some(format!("the upload {path} cannot be written to {to}: {error:#}"));
                }
            }
        }
        records.claim(&written).await
    }

    /// Describes the names that do not follow the source; `None` if there are none.
    pub(super) fn alarm(&self) -> Option<String> {
        let held = self.held.as_ref()?;
        let (first, count) = (held.differing().next()?, held.differing().count());
        Some(format!(
            "a command or client has stored other versions of {count} of its files, including {first}. The group keeps \
             those: copy them into the source with `files export`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sources::drift::tests::{hashes, listing};

    #[test]
    fn source_takes_equal_new_and_edited_names_and_others_only_when_accepted() {
        let mut claims = Claims::default();
        let mut due = |source, stored, is_accepted| {
            String::from_iter(
                claims
                    .decide(&listing(source), hashes(stored), is_accepted)
                    .iter()
                    .map(FilePath::as_str),
            )
        };
        assert_eq!(due("a1 b2 c2", "a1 b1 c1", false), "a");
        assert_eq!(due("b3 c2 d2", "b1 c1 d1", false), "bd");
        assert_eq!(due("c2", "c1", true), "c");
    }
}
