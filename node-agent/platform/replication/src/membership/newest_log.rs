//! Keeps the voter with the newest log from blocking elections that it cannot win itself.
//!
//! Restarted members elect no older log than that ([`LogFloor`](crate::raft::log_floor::LogFloor)), because its last
//! entries may have been acknowledged. So they copy those entries. That is safe whatever they have voted for, because a
//! newer log has all committed entries of an older one (Raft dissertation, §3.6).

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::sleep;
use wal::Run;

use crate::member::Member;
use crate::membership::repair::source::Source;
use crate::raft::running::Running;
use crate::raft::votes::position;
use crate::storage::codec;
use crate::storage::log_store::decode;
use crate::storage::types::{LogId, Vote};
use crate::transport::dial::UNKNOWN_NODE;

/// How long the voter with the newest log has to win by itself, and the pause between attempts to copy its log.
const PAUSE: Duration = Duration::from_secs(3);
const HEALTH_PART: &str = "election";

/// Copies newer logs until a leader has confirmed this member's. Names the voter whose log it cannot copy.
pub(crate) async fn follow(member: Arc<Member>, running: Running) {
    let copying = async {
        loop {
            sleep(PAUSE).await;
            let own = running.wal.last().map(codec::log_id);
            match running.floor.voter_ahead_of(own).and_then(|id| running.node(id)) {
                Some(voter) if copy(&member, &running, &voter.peer_address).await.is_none() => {
                    let alarm = format!(
                        "the election waits for {}, which has the newest log: check its disk and its firewall",
                        voter.name
                    );
                    member.health.trouble(HEALTH_PART, alarm);
                }
                _ => member.health.well(HEALTH_PART),
            }
        }
    };
    let mut is_confirmed = running.is_log_confirmed.subscribe();
    tokio::select! {
        () = copying => {}
        _ = is_confirmed.wait_for(|is_confirmed| *is_confirmed) => member.health.well(HEALTH_PART),
    }
}

/// `None` if the entries cannot be read or stored, or an election has begun meanwhile.
async fn copy(member: &Member, running: &Running, address: &str) -> Option<()> {
    let (source, inventory) =
        Source::survey(member, address.to_owned(), running.identity.group_id, false).await?;
    let (Some(last), [runs]) = (inventory.log.last, &inventory.log.stretches[..]) else {
        return None;
    };
    if runs.last()?.last != last {
        return None;
    }
    let vote = follow_sender(running, codec::log_id(last)).await?;
    let mut previous = running.wal.committed();
    while previous != Some(last) {
        let first = previous.map_or(0, |position| position.index + 1);
        let run = runs.iter().find(|run| run.contains(run.at(first)))?;
        let entries = source.entries(Run { first, ..*run }).await.ok()?;
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: previous.map(codec::log_id),
            entries: entries.iter().map(decode).collect::<Result<_, _>>().ok()?,
            leader_commit: None,
        };
        let _reserved = running.space.reserve_entries(&request.entries)?;
        running.raft.append_entries(request).await.ok()?.ok()?;
        previous = Some(entries.last()?.position);
    }
    Some(())
}

/// Makes Raft follow a leader from which it takes the entry `newest`. Returns that vote, if the log is still older.
///
/// The entry's own leader is best, because it may still be in office. But Raft follows neither itself nor a leader that
/// it has voted out. It then gets one that does not exist, and that every later candidate outranks.
async fn follow_sender(running: &Running, newest: LogId) -> Option<Vote> {
    let known = position(running).await.ok()?.0.leader_id.max(newest.leader_id);
    let is_author = known == newest.leader_id && known.node_id != running.identity.node_id;
    let vote = match is_author || known.node_id == UNKNOWN_NODE {
        true => Vote::new_committed(known.term, known.node_id),
        false => Vote::new_committed(known.term + 1, UNKNOWN_NODE),
    };
    let heartbeat = AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    running.raft.append_entries(heartbeat).await.ok()?.ok()?;
    (position(running).await.ok()?.1 < Some(newest)).then_some(vote)
}
