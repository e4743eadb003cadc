//! Keeps a source from removing or replacing files that it has not seen in its present directory or listing. Pure.
//!
//! On first contact, a difference says nothing about which side is right: the directory may be on a new disk, and the
//! group may come from a backup. So each file that differs is [`Held`].

use super::held::{Hashes, Held};
use super::plan::SourceListing;

/// The files that one member holds back.
#[derive(Debug, Default)]
pub(super) struct Contact {
    /// The location and the last undelete for which `held` was chosen.
    basis: Option<(String, u64)>,
    pub(super) held: Held,
}

impl Contact {
    /// Updates which of the `group`'s files from this source are held back. `seen` is the location in which the group
    /// has recorded them, and `undeleted_at` changes when some return from the trash.
    pub(super) fn update(
        &mut self,
        listing: &SourceListing,
        group: &Hashes,
        seen: Option<&str>,
        undeleted_at: u64,
    ) {
        let Some(location) = &listing.location else { return };
        let continues = self
            .basis
            .replace((location.clone(), undeleted_at))
            .is_some_and(|(former, at)| {
                at == undeleted_at && (former == *location || listing.succeeds == Some(former))
            });
        if !continues {
            let unseen = group.keys().filter(|_| seen != Some(location));
            self.held.0 = unseen.map(|path| (path.clone(), None)).collect();
        }
        self.held.0.retain(|path, _| group.contains_key(path));
        self.held.update(listing, group);
    }

    /// The location and the last undelete, once no file is held back.
    pub(super) fn established(&self) -> Option<&(String, u64)> {
        self.basis.as_ref().filter(|_| self.held.0.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use tftp_core::path::FilePath;

    use super::*;
    use crate::sources::drift::tests::{hashes, listing};

    fn at(location: &str, files: &str) -> SourceListing {
        SourceListing {
            location: Some(location.to_owned()),
            ..listing(files)
        }
    }

    /// The files that are held back if the group has `a1 b1 c1`, and has seen them at the location `old`.
    fn held(contact: &mut Contact, listing: &SourceListing) -> String {
        contact.update(listing, &hashes("a1 b1 c1"), Some("old"), 0);
        contact.held.differing().map(FilePath::as_str).collect()
    }

    #[test]
    fn new_location_neither_removes_nor_replaces_until_a_file_changes_there() {
        let mut contact = Contact::default();
        assert_eq!(held(&mut contact, &at("old", "a2 c1")), "");
        assert_eq!(held(&mut contact, &at("new", "a2 c1 d1")), "ab");
        assert_eq!(held(&mut contact, &at("new", "d1")), "ab");
        assert_eq!(contact.established(), None);
        assert_eq!(held(&mut contact, &at("new", "a3 b1")), "");
        assert_eq!(contact.established(), Some(&("new".to_owned(), 0)));
    }

    #[test]
    fn next_release_of_a_watched_directory_is_no_first_contact() {
        let release = SourceListing {
            succeeds: Some("old".to_owned()),
            ..at("new", "a2")
        };
        assert_eq!(held(&mut Contact::default(), &release), "abc");
        let mut contact = Contact::default();
        held(&mut contact, &at("old", "a1 b1 c1"));
        assert_eq!(held(&mut contact, &release), "");
    }

    #[test]
    fn undeleted_file_is_held_back() {
        let mut contact = Contact::default();
        contact.update(&at("old", "a1"), &hashes("a1"), Some("old"), 0);
        contact.update(&at("old", "a1"), &hashes("a1 b1"), None, 7);
        assert!(contact.held.differing().map(FilePath::as_str).eq(["b"]));
    }
}
