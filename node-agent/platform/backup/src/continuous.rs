//! Continuous backup and point-in-time recovery.
//!
//! A *timeline* is one history of a group: full backups, and segments of its committed log. A committed entry never changes,
//! so the segments of different leaders may overlap, and writing one needs no lock. All carry the log's running hash. A
//! leader checks it before it extends a timeline, and a replay checks it at each segment.
//!
//! - `segment`, `heads`, `timeline`: the files, and the periods that they make recoverable
//! - `archiver`: the leader's side
//! - `replay`, `recovery`: the state at a moment, and which files lead there
//! - `access`, `latest_access`: the latest credentials, which every restored state gets
//! - `changes`, `verify`: what happened, and whether a replay is exact

pub(crate) mod access;
pub(crate) mod archiver;
pub(crate) mod changes;
mod dates;
mod heads;
mod latest_access;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod segment;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod timeline;
pub(crate) mod verify;
