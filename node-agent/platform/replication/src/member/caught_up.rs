//! Deletes a member's former data, once its group has provided that data again. Nothing else deletes a log or a
//! snapshot that the member has given up.
//!
//! Clippy demands a reason for any other removal of a file.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base::blocking;
use tracing::{info, warn};
use uuid::Uuid;
use wal::Wal;

use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::status::status;
use crate::raft::running::Running;
use crate::storage::data_dir::DataDir;
use crate::storage::log_store::stored;
use crate::storage::replacement::{QUARANTINED_DIR, names};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Proof that this member has fsynced everything that a leader of this group had committed. Only [`CaughtUp::wait`]
/// creates one.
struct CaughtUp(Uuid);

impl CaughtUp {
    async fn wait(member: &Member, running: &Running) -> io::Result<Self> {
        while !(member.is_caught_up() && status(member).ready) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        stored(&running.wal, Wal::flush_then).await?;
        Ok(Self(running.identity.group_id))
    }
}

pub(crate) async fn release_former_data(member: Arc<Member>, running: Running) {
    if !member.data.has_mark(QUARANTINED_DIR) {
        return;
    }
    let released = async {
        let (proof, data) = (CaughtUp::wait(&member, &running).await?, member.data.clone());
        blocking(move || delete(&data, &proof)).await?
    };
    match released.await {
        // An edge cache is a group of its own, so it catches up without its link.
        Ok(()) if is_cache(running.identity.group_id) => {
            info!(
                "this edge cache has deleted its former copy, and serves once it has copied its group again"
            );
        }
        Ok(()) => info!("this member has caught up, and has deleted its former data"),
        Err(error) => warn!(%error, "cannot delete this member's former data; its next start retries"),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the argument proves that the data has another copy"
)]
fn delete(data: &DataDir, CaughtUp(group): &CaughtUp) -> io::Result<()> {
    let all = data.path().join(QUARANTINED_DIR);
    for name in names(&all)?
        .iter()
        .filter(|name| name.starts_with(&group.to_string()))
    {
        fs::remove_dir_all(all.join(name))?;
    }
    // This fails while the directory holds data that another group should have provided.
    fs::remove_dir(all).ok();
    Ok(())
}
