//! Gets commands into the Raft log and their outcomes back, on the leader and on followers alike.

pub(crate) mod batcher;
pub(crate) mod leader;
pub(crate) mod outcomes;
pub(crate) mod sequence;
pub(crate) mod session;

use kv_store::{FORMAT_5, KvState};
use replication::Replica;

/// Whether all members read log format 5. A member that has not reported its format yet cannot be an older one if the state
/// already needs that format.
pub(crate) fn may_write_format_5(replica: &Replica<KvState>) -> bool {
    replica.local(KvState::is_upgraded) || replica.group_format() >= FORMAT_5
}
