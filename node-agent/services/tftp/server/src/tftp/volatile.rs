//! Small downloads, which a quorum keeps in memory instead of in the log, so that they cost no disk flush.
//!
//! Large downloads stay in the log: a flush is little beside them, and they also survive a restart of all members. No
//! download starts in memory while the log has one between the same addresses, so of two such, the log's is the newer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use replication::Replica;
use tftp_core::state::{NewSession, SessionId, SessionKey, SessionRecord, TftpState};

/// The largest file whose download bypasses the log.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 10;
/// The largest rendered template that travels with its download, instead of being stored as content.
pub(crate) const RENDERED_BYTES_MAX: usize = 64 << 10;
/// The IDs of these downloads have this bit, which no log index has. The term and a counter follow, so they ascend.
const VOLATILE: u64 = 1 << 63;
const COUNTER_BITS: u32 = 38;

pub(crate) const fn is_volatile(id: SessionId) -> bool {
    id.0 & VOLATILE != 0
}

/// What a leader needs in order to continue a download.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Download {
    pub(crate) record: SessionRecord,
    /// The bytes to send, if they are not in the content store.
    pub(crate) inline: Option<Bytes>,
}

impl Download {
    /// Members of different versions exchange this encoding.
    fn encode(&self) -> Bytes {
        postcard::to_allocvec(&(&self.record, self.inline.as_deref()))
            .expect("serializing into a Vec cannot fail")
            .into()
    }

    pub(crate) fn decode(row: &Bytes) -> Option<Self> {
        let (record, inline): (_, Option<&[u8]>) = postcard::from_bytes(row).ok()?;
        Some(Self {
            record,
            inline: inline.map(|bytes| row.slice_ref(bytes)),
        })
    }
}

/// Keeps the newest download between each pair of addresses. Also returns the IDs of the others.
pub(crate) fn newest(
    rows: &BTreeMap<u64, Bytes>,
    logged: Vec<SessionRecord>,
) -> (Vec<Download>, Vec<SessionId>) {
    let logged = logged.into_iter().map(|record| Download { record, inline: None });
    let (mut by_key, mut replaced) = (BTreeMap::new(), Vec::new());
    for download in rows.values().filter_map(Download::decode).chain(logged) {
        replaced.extend(
            by_key
                .insert(download.record.fixed.key, download)
                .map(|older| older.record.id),
        );
    }
    (by_key.into_values().collect(), replaced)
}

/// Writes the leader's small downloads to the volatile table.
pub(crate) struct VolatileDownloads {
    replica: Replica<TftpState>,
    opened: AtomicU64,
    /// Set while a download may be on its way into the log without anyone waiting for it. A later commit settles that.
    is_log_unsettled: AtomicBool,
}

impl VolatileDownloads {
    pub(crate) fn new(replica: Replica<TftpState>) -> Self {
        Self {
            replica,
            opened: AtomicU64::default(),
            is_log_unsettled: AtomicBool::default(),
        }
    }

    pub(crate) fn set_log_unsettled(&self, is_unsettled: bool) {
        self.is_log_unsettled.store(is_unsettled, Ordering::Relaxed);
    }

    /// Whether a small download between these addresses may bypass the log.
    pub(crate) fn admit(&self, key: &SessionKey) -> bool {
        self.replica.volatile().has_room()
            && !self.replica.volatile().is_degraded()
            && !self.is_log_unsettled.load(Ordering::Relaxed)
            && self.replica.local(|state| state.session_by_key(key).is_none())
    }

    /// Returns the new download's ID once a quorum has it.
    pub(crate) async fn open(
        &self,
        term: u64,
        fixed: &NewSession,
        inline: Option<Bytes>,
    ) -> Option<SessionId> {
        let id = SessionId(VOLATILE | term << COUNTER_BITS | self.opened.fetch_add(1, Ordering::Relaxed));
        if self.store(term, id, None, fixed, inline).await {
            return Some(id);
        }
        self.replica.volatile().remove(term, id.0);
        // The client's retry then goes through the log.
        self.set_log_unsettled(true);
        None
    }

    /// Records a download with its checkpoint. The future says whether a quorum has it.
    pub(crate) fn store(
        &self,
        term: u64,
        id: SessionId,
        acked: Option<u64>,
        fixed: &NewSession,
        inline: Option<Bytes>,
    ) -> BoxFuture<'static, bool> {
        let record = SessionRecord {
            id,
            heard_unix_ms: self.replica.unix_ms(),
            acked,
            fixed: fixed.clone(),
        };
        self.replica
            .volatile()
            .put(term, id.0, Download { record, inline }.encode())
    }
}

/// The downloads in this member's copy of the table, oldest first.
pub(crate) fn records(
    replica: &Replica<TftpState>,
) -> impl DoubleEndedIterator<Item = SessionRecord> + use<> {
    replica
        .volatile()
        .rows()
        .into_values()
        .filter_map(|row| Some(Download::decode(&row)?.record))
}

#[cfg(test)]
mod tests {
    use tftp_core::path::FilePath;
    use tftp_core::state::{ContentHash, TransferMode};

    use super::*;

    fn download(id: u64, port: u16) -> Download {
        let fixed = NewSession {
            key: SessionKey::new(([10, 0, 0, 1], port).into(), ([10, 0, 0, 2], 69).into()),
            path: FilePath::try_new("a").unwrap(),
            content: ContentHash([7; 32]),
            mode: TransferMode::Octet,
            size: 1,
            block_size: 8,
            window_size: 1,
            timeout_ms: 0,
            oack: Vec::new(),
        };
        let record = SessionRecord {
            id: SessionId(id),
            heard_unix_ms: 5,
            acked: Some(0),
            fixed,
        };
        Download {
            record,
            inline: Some("x".into()),
        }
    }

    #[test]
    fn row_keeps_its_encoding() {
        let row = [
            &b"\x09\x05\x01\0\0\x0a\0\0\x01\x03\0\0\x0a\0\0\x02\x45\0\x01a"[..],
            &[7; 32],
            b"\0\x01\x08\x01\0\0\x01\x01x",
        ]
        .concat();
        assert_eq!(download(9, 3).encode(), row);
        assert_eq!(Download::decode(&row.into()), Some(download(9, 3)));
    }

    #[test]
    fn client_that_reused_its_port_is_resumed_with_its_last_download() {
        let rows = [(1, 1), (2, 1), (3, 2)]
            .map(|(id, port)| (VOLATILE | id, download(VOLATILE | id, port).encode()));
        let (kept, replaced) = newest(&rows.into(), vec![download(4, 2).record]);
        assert_eq!(
            Vec::from_iter(kept.iter().map(|kept| kept.record.id.0)),
            [VOLATILE | 2, 4]
        );
        assert_eq!(replaced, [VOLATILE | 1, VOLATILE | 3].map(SessionId));
    }
}
