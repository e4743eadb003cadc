//! Gets commands into the Raft log and their outcomes back, on the leader and on followers alike.

pub(crate) mod batcher;
pub(crate) mod leader;
pub(crate) mod outcomes;
pub(crate) mod sequence;
pub(crate) mod session;
