//! What etcd writes into its buckets (`storage/mvcc/revision.go`, `mvccpb/kv.proto`, `leasepb/lease.proto`).
//!
//! ```text
//! bucket  key                                                           value
//! key     revision u64 | '_' | number within the revision u64 | 't'?    KeyValue; 't' marks a deletion
//! lease   id                                                            Lease
//! ```
//! The numbers are big endian, so the records of the bucket `key` are in the order of the changes.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;

use crate::snapshot::Error;

/// A live key with its value and metadata. The key and the value share one buffer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    /// The key: any bytes, at least one.
    pub key: Bytes,
    /// The value: any bytes.
    pub value: Bytes,
    /// The revision at which the key was created. A key that was deleted and put again counts as new.
    pub create_revision: u64,
    /// The revision of the last change.
    pub mod_revision: u64,
    /// Number of puts since the key was created, starting at 1.
    pub version: u64,
    /// ID of the key's lease. If that lease does not exist, etcd never expires the key.
    pub lease: Option<i64>,
}

/// A lease. Its keys expire with it unless a client renews it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The lease ID.
    pub id: i64,
    /// The lease's TTL, in whole seconds.
    pub ttl: Duration,
    /// The remaining TTL at etcd's last checkpoint. etcd writes checkpoints only with `LeaseCheckpoint`; otherwise this
    /// equals `ttl`.
    pub remaining: Duration,
}

/// `mvccpb.KeyValue`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct KeyValueMessage {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "2")]
    create_revision: i64,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(int64, tag = "4")]
    version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
    #[prost(int64, tag = "6")]
    lease: i64,
}

/// `leasepb.Lease`. Times are in seconds.
#[derive(Clone, PartialEq, prost::Message)]
struct LeaseMessage {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    #[prost(int64, tag = "3")]
    remaining_ttl: i64,
}

/// Length of an encoded revision with the deletion marker.
pub(crate) const REVISION_BYTES_MAX: usize = 18;

/// The key of a record in the bucket `key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(crate) main: u64,
    /// The sub-revision, which orders the changes within one revision.
    pub(crate) number: u64,
    pub(crate) deletes: bool,
}

impl Revision {
    /// The inverse of [`revision`].
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(REVISION_BYTES_MAX);
        bytes.extend(self.main.to_be_bytes());
        bytes.push(b'_');
        bytes.extend(self.number.to_be_bytes());
        if self.deletes {
            bytes.push(b't');
        }
        bytes
    }
}

/// Decodes a revision. `offset` is its position in the file, for error messages.
pub(crate) fn revision(bytes: &[u8], offset: u64) -> Result<Revision, Error> {
    let parts = bytes.split_first_chunk().and_then(|(main, rest)| {
        let (number, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        Some((u64::from_be_bytes(*main), u64::from_be_bytes(*number), mark))
    });
    let (main, number, deletes) = match parts {
        Some((main, number, b"")) => (main, number, false),
        Some((main, number, b"t")) => (main, number, true),
        _ => return Err(damaged(offset, "its revision is invalid")),
    };
    match i64::try_from(main) {
        Ok(_) => Ok(Revision {
            main,
            number,
            deletes,
        }),
        Err(_) => Err(damaged(offset, "its revision is negative")),
    }
}

/// The key of a tombstone record.
pub(crate) fn deleted(record: Bytes, offset: u64) -> Result<Bytes, Error> {
    Ok(message::<KeyValueMessage>(record, offset)?.key)
}

impl KeyValue {
    /// Decodes a key's record. Returns `None` if the record has no key: `etcdutl snapshot restore --bump-revision`
    /// writes such a record only to raise the revision.
    pub(crate) fn decode(record: Bytes, offset: u64) -> Result<Option<Self>, Error> {
        let message: KeyValueMessage = message(record, offset)?;
        if message.key.is_empty() {
            return Ok(None);
        }
        let number = |number| u64::try_from(number).map_err(|_| damaged(offset, "a number is negative"));
        Ok(Some(Self {
            key: message.key,
            value: message.value,
            create_revision: number(message.create_revision)?,
            mod_revision: number(message.mod_revision)?,
            version: number(message.version)?,
            lease: Some(message.lease).filter(|id| *id != 0),
        }))
    }

    /// Converts the key to etcd's protobuf message, the inverse of [`KeyValue::decode`]. Returns `None` if a number is
    /// too large for etcd.
    pub(crate) fn message(self) -> Option<KeyValueMessage> {
        Some(KeyValueMessage {
            key: self.key,
            create_revision: self.create_revision.try_into().ok()?,
            mod_revision: self.mod_revision.try_into().ok()?,
            version: self.version.try_into().ok()?,
            value: self.value,
            lease: self.lease.unwrap_or_default(),
        })
    }
}

impl Lease {
    pub(crate) fn decode(record: Bytes, offset: u64) -> Result<Self, Error> {
        let LeaseMessage {
            id,
            ttl,
            remaining_ttl,
        } = message(record, offset)?;
        let time = |seconds| match u64::try_from(seconds) {
            Ok(seconds) => Ok(Duration::from_secs(seconds)),
            Err(_) => Err(damaged(offset, "a time is negative")),
        };
        Ok(Self {
            id,
            ttl: time(ttl)?,
            remaining: time(if remaining_ttl == 0 { ttl } else { remaining_ttl })?,
        })
    }

    /// Encodes the lease without its remaining TTL, as etcd does without `LeaseCheckpoint`.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let begun = u64::from(self.ttl.subsec_nanos() > 0);
        let message = LeaseMessage {
            id: self.id,
            ttl: self
                .ttl
                .as_secs()
                .saturating_add(begun)
                .try_into()
                .unwrap_or(i64::MAX),
            remaining_ttl: 0,
        };
        message.encode_to_vec()
    }
}

pub(crate) fn message<M: prost::Message + Default>(record: Bytes, offset: u64) -> Result<M, Error> {
    M::decode(record).map_err(|_| damaged(offset, "it is not a valid protobuf message of etcd"))
}

fn damaged(offset: u64, reason: &'static str) -> Error {
    Error::ReadRecord { offset, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_has_its_whole_time_unless_etcd_noted_less() {
        for (remaining_ttl, remaining) in [(0, 600), (42, 42)] {
            let message = LeaseMessage {
                id: 7,
                ttl: 600,
                remaining_ttl,
            };
            let lease = Lease::decode(message.encode_to_vec().into(), 0).unwrap();
            assert_eq!(lease.ttl, Duration::from_secs(600));
            assert_eq!(lease.remaining, Duration::from_secs(remaining));
        }
    }
}
