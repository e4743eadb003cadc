//! Converts the store into an etcd snapshot file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::snapshot::{KeyValue, Lease, SnapshotFile, WriteError};
use futures::{Stream, TryStreamExt as _, stream};
use kv_core::auth::Auth;
use kv_core::etcd::Pair;
use kv_core::{KvState, View};

use crate::transport::outgoing::shared;

/// The store at one revision. Taking it does not visit the keys.
pub(crate) struct SnapshotContents {
    view: View,
    leases: Vec<Lease>,
    auth: Arc<Auth>,
    memory: usize,
}

impl SnapshotContents {
    pub(crate) fn of(state: &KvState) -> Self {
        let leases = state
            .lease_ids()
            .into_iter()
            .filter_map(|id| Some(lease(id, state.lease_ttl(id)?)));
        Self {
            view: state.view(),
            leases: leases.collect(),
            auth: state.auth().clone(),
            memory: state.keys() * size_of::<Pair>() + usize::try_from(state.memory()).unwrap_or_default(),
        }
    }

    /// Bytes that the file takes, or keeps from being freed, until it is sent.
    pub(crate) const fn memory(&self, value_bytes_max: usize) -> usize {
        self.memory + VALUES_HELD * value_bytes_max
    }

    /// Sorts and measures all keys, which takes long. A key with a TTL of its own is given a lease, because etcd has no other
    /// form of expiry.
    pub(crate) fn into_file(
        mut self,
        now_ms: u64,
        label: Option<Vec<u8>>,
    ) -> Result<SnapshotFile<impl Iterator<Item = KeyValue> + Clone>, WriteError> {
        let mut pairs = self.view.everything().pairs;
        let taken: BTreeSet<u64> = self.leases.iter().map(|lease| lease.id.cast_unsigned()).collect();
        let mut free = (1..=i64::MAX.cast_unsigned())
            .rev()
            .filter(|id| !taken.contains(id));
        let mut by_ttl = BTreeMap::new();
        for pair in &mut pairs {
            if let Some(ends_ms) = self.view.ttl_ends(&pair.key) {
                let left_ms = rounded_ms(ends_ms.saturating_sub(now_ms));
                pair.record.lease = *by_ttl.entry(left_ms).or_insert_with(|| {
                    let id = free.next().expect("a store has fewer leases than there are ids");
                    self.leases.push(lease(id, left_ms));
                    id
                });
            }
        }
        pairs.sort_by_key(|pair| pair.record.modified);
        let pairs: Arc<[Pair]> = pairs.into();
        let (all, longest) = (
            pairs.clone(),
            pairs.iter().map(|pair| pair.record.value.len()).max(),
        );
        let zeros = Bytes::from(vec![0; longest.unwrap_or_default()]);
        let sized = all
            .iter()
            .map(|pair| key_value(pair, zeros.slice(..pair.record.value.len())));
        let keys =
            (0..pairs.len()).map(move |place| key_value(&pairs[place], shared(&pairs[place].record.value)));
        SnapshotFile::try_with_users(
            self.view.revision(),
            self.leases,
            (sized, keys),
            &users(&self.auth),
            label,
        )
    }
}

/// A task encodes chunks until they have this size. A slow client keeps them in memory.
const BATCH_BYTES: usize = 256 << 10;
/// How many values a stream has in memory at most: two in chunks, the next one, and the copy that gRPC is sending.
const VALUES_HELD: usize = 4;

/// Streams a file whose chunks are read, encoded and hashed on the blocking thread pool. On the service's only thread, that
/// work would delay every other request for as long as the client keeps reading.
pub(crate) fn chunks(
    file: impl Iterator<Item = Result<Bytes, WriteError>> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> {
    let batches = stream::try_unfold(file, |mut file| {
        base::blocking(move || {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES
                && let Some(chunk) = file.next()
            {
                bytes += chunk.as_ref().map_or(BATCH_BYTES, Bytes::len);
                batch.push(chunk);
            }
            (!batch.is_empty()).then_some((batch, file))
        })
    });
    batches
        .map_ok(|batch| stream::iter(batch).map_err(io::Error::other))
        .try_flatten()
}

fn lease(id: u64, ttl_ms: u64) -> Lease {
    let ttl = Duration::from_millis(ttl_ms);
    Lease {
        id: id.cast_signed(),
        ttl,
        remaining: ttl,
    }
}

fn users(auth: &Auth) -> etcd_api::snapshot::Users {
    let users = auth.users.iter().map(|(name, user)| etcd_api::snapshot::User {
        name: Bytes::copy_from_slice(name.as_bytes()),
        password: user
            .password
            .clone()
            .map(|hash| hash.0.into())
            .unwrap_or_default(),
        roles: user.roles.iter().map(ToString::to_string).collect(),
        options: Some(etcd_api::snapshot::UserOptions {
            no_password: user.password.is_none(),
        }),
    });
    let permission = |permission| {
        let message = crate::etcd::auth::message(permission);
        etcd_api::snapshot::Permission {
            kind: message.perm_type,
            key: message.key,
            range_end: message.range_end,
        }
    };
    let roles = auth
        .roles
        .iter()
        .map(|(name, permissions)| etcd_api::snapshot::Role {
            name: Bytes::copy_from_slice(name.as_bytes()),
            permissions: permissions.iter().map(permission).collect(),
        });
    etcd_api::snapshot::Users {
        is_enabled: auth.is_enabled,
        revision: auth.revision + 1,
        users: users.collect(),
        roles: roles.collect(),
    }
}

/// Rounds a key's remaining TTL up to whole seconds, as etcd requires, and then by up to 0.2 % more. Keys with similar
/// TTLs can then share one lease.
fn rounded_ms(left_ms: u64) -> u64 {
    let seconds = left_ms.div_ceil(1000).max(1);
    seconds.next_multiple_of((seconds / 1000).next_power_of_two()) * 1000
}

fn key_value(Pair { key, record }: &Pair, value: Bytes) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(key),
        value,
        create_revision: record.created,
        mod_revision: record.modified,
        version: record.version,
        lease: (record.lease != 0).then(|| record.lease.cast_signed()),
    }
}

#[cfg(test)]
mod tests {
    use replication::{LogTime, State as _};

    use super::*;
    use kv_core::{Change, Command, Lifetime};

    #[tokio::test]
    async fn chunks_are_encoded_on_another_thread_and_keep_their_order() {
        let service = std::thread::current().id();
        let file = (0..10).map(move |number| {
            assert_ne!(std::thread::current().id(), service);
            Ok(Bytes::from(vec![number; BATCH_BYTES / 3]))
        });
        let sent: Vec<_> = chunks(file).try_collect().await.unwrap();
        assert!(sent.iter().map(|chunk| chunk[0]).eq(0..10));
    }

    #[test]
    fn keys_with_a_ttl_share_leases() {
        let set = |seconds: u64| kv_core::Request {
            session: 0,
            seq: 0,
            floor: 0,
            change: Change::set(
                seconds.to_string().into(),
                "v".into(),
                Lifetime::Millis(1000 * seconds),
            ),
        };
        let mut state = KvState::default();
        let now = LogTime { unix_ms: 0, index: 1 };
        state.apply(now, Command::Batch((1..=70_000).map(set).collect()));
        let file = SnapshotContents::of(&state).into_file(0, None).unwrap();
        let file = file.collect::<Result<Vec<_>, _>>().unwrap().concat();
        let read = etcd_api::snapshot::Snapshot::read(io::Cursor::new(file)).unwrap();
        assert_eq!(read.keys.len(), 70_000);
        assert!(
            (1000..10_000).contains(&read.leases.len()),
            "{}",
            read.leases.len()
        );
    }
}
