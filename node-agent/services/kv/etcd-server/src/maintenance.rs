//! The `Maintenance` service: status, alarms, hashes, snapshots and leadership transfer.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::alarm_request::AlarmAction;
use etcd_api::etcdserverpb::maintenance_server::Maintenance;
use etcd_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse,
};
use etcd_snapshot::{KeyValue, Lease, SnapshotFile};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use kv_requests::access::Grant;
use kv_requests::reads::{Fetched, StoreHash};
use kv_store::KvState;
use kv_store::etcd::Pair;
use replication::{Leadership, MembershipError};
use tonic::{Request, Response, Status};

use crate::errors::{declined, status};
use crate::service::{EtcdCaller, EtcdService, reported};
use crate::{COMMON_VERSION, VERSION, messages, requests};

/// The store counts as full when less than `1 / FULL_PART` of its quota is free. A margin is needed because writes that
/// do not fit are refused, so the quota is rarely reached exactly.
const FULL_PART: u64 = 1000;

#[tonic::async_trait]
impl Maintenance for EtcdService {
    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        self.caller(request.metadata())?;
        let request = request.into_inner();
        // The alarm clears by itself once there is free space, so deactivating it is a no-op.
        let wanted =
            request.alarm == i32::from(AlarmType::None) || request.alarm == i32::from(AlarmType::Nospace);
        let is_asked = request.action == i32::from(AlarmAction::Get) && wanted;
        let quota = self.handles.limits.quota_bytes();
        let is_full = self.replica().local(KvState::used) >= quota - quota / FULL_PART;
        let alarm = AlarmMember {
            member_id: self.replica().id(),
            alarm: AlarmType::Nospace.into(),
        };
        Ok(Response::new(AlarmResponse {
            header: Some(self.header_now()),
            alarms: (is_asked && is_full).then_some(alarm).into_iter().collect(),
        }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.caller(request.metadata())?;
        let replica = self.replica();
        let leader = match *replica.leadership().borrow() {
            Leadership::Leader { .. } => Some(replica.id()),
            Leadership::Follower { leader } => leader,
        };
        let applied = *replica.applied().borrow();
        let (used, past) = replica.local(|state| (state.used(), state.past_bytes()));
        let members = replica.members();
        let own = members.iter().find(|member| member.id == replica.id());
        let errors = match leader {
            None => vec![Error::NoLeader.text().to_owned()],
            Some(_) => Vec::new(),
        };
        Ok(Response::new(StatusResponse {
            header: Some(self.header_now()),
            version: VERSION.to_owned(),
            // Report a size of at least 1, because clients divide by the database size.
            db_size: messages::signed((used + past).max(1)),
            leader: leader.unwrap_or_default(),
            raft_index: applied,
            raft_term: replica.term(),
            raft_applied_index: applied,
            errors,
            db_size_in_use: messages::signed(used.max(1)),
            is_learner: own.is_some_and(|member| !member.voter),
            storage_version: COMMON_VERSION.to_owned(),
            db_size_quota: messages::signed(self.handles.limits.quota_bytes()),
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// A no-op: the keys are in memory, and logs and snapshots are compacted automatically.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.caller(request.metadata())?;
        Ok(Response::new(DefragmentResponse {
            header: Some(self.header_now()),
        }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        check_administrator(&self.caller(request.metadata())?)?;
        let StoreHash { hash, revision, .. } = hash_at(self, 0).await?;
        Ok(Response::new(HashResponse {
            header: Some(self.header(reported(revision))),
            hash,
        }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        check_administrator(&self.begin(request.metadata()).await?)?;
        let asked = requests::natural(request.into_inner().revision);
        let StoreHash {
            hash,
            revision,
            compacted,
        } = hash_at(self, asked).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.header(revision)),
            hash,
            compact_revision: match compacted {
                0 => -1,
                compacted => messages::signed(compacted),
            },
            hash_revision: messages::signed(if asked == 0 { revision } else { asked }),
        }))
    }

    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    /// Streams the store as an etcd snapshot file, which `etcdutl` and `quorate-agent restore` accept.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let caller = self.begin(request.metadata()).await?;
        check_administrator(&caller)?;
        let now_ms = self.replica().unix_ms();
        let memory =
            |snapshot_contents: &SnapshotContents| snapshot_contents.pairs.iter().map(Pair::memory).sum();
        let barrier = self.handles.reads.barrier();
        let fetched = barrier.fetch(caller.deadline, |state| snapshot_contents(state, now_ms), memory);
        let Fetched {
            value: all, reserved, ..
        } = fetched.await.map_err(status)?;
        let SnapshotContents {
            revision,
            leases,
            mut pairs,
        } = all;
        // Sort the keys here, after the state's lock has been released, so that writes are not blocked.
        pairs.sort_by_key(|pair| pair.record.modified);
        let pairs: Arc<[Pair]> = pairs.into();
        let keys = (0..pairs.len()).map(move |place| key_value(&pairs[place]));
        let file = SnapshotFile::try_new(revision, leases, keys);
        let file = file.map_err(|error| Status::internal(error.to_string()))?;
        let (header, left) = (self.header(revision), file.bytes());
        let hold = reserved.map(|reserved| self.eviction.hold(reserved));
        let chunks = stream::iter(file).scan(left, move |left, chunk| {
            let answer = chunk.map(|blob| {
                hold.iter().for_each(|hold| hold.moved(blob.len()));
                *left = left.saturating_sub(blob.len() as u64);
                SnapshotResponse {
                    header: Some(header),
                    remaining_bytes: *left,
                    blob,
                    version: COMMON_VERSION.to_owned(),
                }
            });
            ready(Some(answer.map_err(|error| Status::internal(error.to_string()))))
        });
        Ok(Response::new(self.while_allowed(
            caller.grant,
            Grant::is_administrator,
            chunks.boxed(),
        )))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        check_administrator(&self.caller(request.metadata())?)?;
        let target = request.into_inner().target_id;
        let replica = self.replica();
        if !replica
            .members()
            .iter()
            .any(|member| member.id == target && member.voter)
        {
            return Err(Error::BadLeaderTransferee.into());
        }
        match replica.transfer(target).await {
            Ok(()) => Ok(Response::new(MoveLeaderResponse {
                header: Some(self.header_now()),
            })),
            Err(MembershipError::NotLeader { .. }) => Err(Error::NotLeader.into()),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn downgrade(&self, _: Request<DowngradeRequest>) -> Result<Response<DowngradeResponse>, Status> {
        Err(Status::unimplemented(
            "the version is determined by the deployed binary: see `kubectl quorate upgrade --check`",
        ))
    }
}

async fn hash_at(service: &EtcdService, revision: u64) -> Result<StoreHash, Status> {
    let hashed = service.handles.reads.hash(revision).await;
    let hashed = hashed.map_err(|error| Status::internal(error.to_string()))?;
    Ok(hashed.map_err(declined)?)
}

/// The data for a snapshot file.
struct SnapshotContents {
    revision: u64,
    leases: Vec<Lease>,
    pairs: Vec<Pair>,
}

/// Collects all keys and leases. A key with a TTL of its own is given a lease, because etcd has no other form of
/// expiry.
fn snapshot_contents(state: &KvState, now_ms: u64) -> SnapshotContents {
    let lease = |id: u64, ttl_ms: u64, left_ms: u64| Lease {
        id: id.cast_signed(),
        ttl: Duration::from_millis(ttl_ms),
        remaining: Duration::from_millis(left_ms),
    };
    let granted = state.lease_ids().into_iter().filter_map(|id| {
        let (ttl_ms, ends_ms, _) = state.lease(id)?;
        Some(lease(id, ttl_ms, ends_ms.saturating_sub(now_ms)))
    });
    let mut leases: Vec<Lease> = granted.collect();
    // A read at the current revision cannot fail.
    let mut pairs = state.everything(0).unwrap_or_default().pairs;
    let mut free = (1..=i64::MAX.cast_unsigned())
        .rev()
        .filter(|id| state.lease_owner(*id).is_none());
    let mut shared = BTreeMap::new();
    for pair in &mut pairs {
        if let Some(ends_ms) = state.ends(&pair.key).filter(|_| pair.record.lease == 0) {
            let left_ms = rounded_ms(ends_ms.saturating_sub(now_ms));
            pair.record.lease = *shared.entry(left_ms).or_insert_with(|| {
                let id = free.next().expect("a store has fewer leases than there are ids");
                leases.push(lease(id, left_ms, left_ms));
                id
            });
        }
    }
    SnapshotContents {
        revision: state.revision(),
        leases,
        pairs,
    }
}

/// Rounds a key's remaining TTL up to whole seconds, as etcd requires, and then by up to 0.2 % more. Keys with similar
/// TTLs can then share one lease. That matters because a store can hold far more keys than leases.
fn rounded_ms(left_ms: u64) -> u64 {
    let seconds = left_ms.div_ceil(1000).max(1);
    seconds.next_multiple_of((seconds / 1000).next_power_of_two()) * 1000
}

fn key_value(Pair { key, record }: &Pair) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(key),
        value: record.value.clone().into(),
        create_revision: record.created,
        mod_revision: record.modified,
        version: record.version,
        lease: (record.lease != 0).then(|| record.lease.cast_signed()),
    }
}

fn check_administrator(caller: &EtcdCaller) -> Result<(), Error> {
    match caller.grant.is_administrator() {
        true => Ok(()),
        false => Err(Error::PermissionDenied),
    }
}

fn unavailable(error: MembershipError) -> Status {
    Status::unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use replication::{LogTime, State as _};

    use super::*;
    use kv_store::{Change, Command, Lifetime};

    #[test]
    fn keys_with_a_ttl_share_leases() {
        let set = |seconds: u64| kv_store::Request {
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
        let snapshot_contents = snapshot_contents(&state, 0);
        assert_eq!(snapshot_contents.pairs.len(), 70_000);
        assert!(
            snapshot_contents.leases.len() < 10_000,
            "{}",
            snapshot_contents.leases.len()
        );
    }
}
