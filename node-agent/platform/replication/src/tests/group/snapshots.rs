//! A member's log must start where its snapshot ends.

use super::*;
use crate::State as _;
use crate::storage::codec;
use crate::storage::snapshot::{SnapshotFile, StateView};
use crate::storage::types::SnapshotMeta;

/// Builds a snapshot of an empty ledger that claims to cover the log up to `index`.
fn snapshot_of(index: u64) -> StateView {
    let last = wal::Position {
        term: 1,
        node: 1,
        index,
    };
    StateView {
        meta: SnapshotMeta {
            last_log_id: Some(codec::log_id(last)),
            ..SnapshotMeta::default()
        },
        clock_ms: 0,
        facts: crate::storage::facts::Facts::default(),
        log_hash: crate::LogHash::default(),
        config: crate::ConfigHistory::default(),
        state: Ledger::default().freeze(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_log_begins_after_its_snapshot_keeps_its_data_in_quarantine() {
    let mut group = Group::new();
    group.start(0).await;
    group.members[&0].node.initialize(group.group_id).await.unwrap();
    for line in ["one", "two", "three"] {
        group.propose(line).await;
    }
    for (snapshot, why) in [
        (None, "the snapshot is missing"),
        (Some(snapshot_of(1)), "the snapshot is older"),
    ] {
        let options = group.close(0).await;
        let log = options.data_dir.join("log");
        let (wal, found) = wal::Wal::open(&log, wal::Options::default()).unwrap();
        wal.purge(found.last.unwrap(), Box::new(drop)).unwrap();
        wal.flush().unwrap();
        drop(wal);
        if let Some(snapshot) = snapshot {
            SnapshotFile::new(&options.data_dir).replace(&snapshot).unwrap();
        }
        group.start_with(0, options).await;
        let status = group.members[&0].node.status();
        assert_eq!(status.node_id, None);
        let alarm = status.alarm.unwrap();
        assert!(alarm.contains(why), "{alarm}");
        let fresh_group = Uuid::new_v4();
        group.members[&0].node.initialize(fresh_group).await.unwrap_err();
    }
}
