//! What a member without a group has learnt from its seeds.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::transport::proto::Introduction;

/// The result of one round of introductions.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SeedSurvey {
    pub(crate) own: Introduction,
    /// The response or the error of each other seed, and the responses of sighted members, by address.
    pub(crate) responses: BTreeMap<String, Result<Introduction, String>>,
    /// The group in this member's stored bootstrap plan, or why the disk cannot take an identity now.
    pub(crate) planned: Result<Option<Uuid>, String>,
    /// An error if the disk holds a group's data.
    pub(crate) disk_allows_bootstrap: Result<(), String>,
    /// An error if a group has been sighted, or may still be.
    pub(crate) sightings_allow_bootstrap: Result<(), String>,
}
