//! Reads the intact parts of a member's disk: this member's own, or another's through the `Repair` service.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};
use uuid::Uuid;
use wal::Run;

use crate::member::Member;
use crate::member::remains::Remains;
use crate::membership::step::QUERY_TIMEOUT;
use crate::raft::running::Running;
use crate::storage::codec;
use crate::storage::inventory::Inventory;
use crate::storage::log_store::READ_BYTES_MAX;
use crate::storage::snapshot::SnapshotData;
use crate::transport::dial::{MESSAGE_BYTES_MAX, SNAPSHOT_STALL, dial, reason};
use crate::transport::proto::RepairRequest;
use crate::transport::proto::repair_client::RepairClient;

#[derive(Clone)]
pub(crate) enum Source {
    Quarantined(Arc<Remains>),
    Running(Box<Running>),
    /// Another member, and a request that names the group.
    Peer(Box<RepairClient<Channel>>, RepairRequest),
}

impl Source {
    /// Asks the member of `group` at `address` for its inventory.
    pub(crate) async fn survey(
        member: &Member,
        address: String,
        group: Uuid,
        is_merging: bool,
    ) -> Option<(Self, Inventory)> {
        let channel = dial(&address, member.certificates.clone()).ok()?;
        let mut client = RepairClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let request = RepairRequest {
            group: group.to_string(),
            is_merging,
            ..RepairRequest::default()
        };
        let response = timeout(QUERY_TIMEOUT, client.survey(request.clone())).await;
        let inventory = serde_json::from_slice(&response.ok()?.ok()?.get_ref().bytes).ok()?;
        Some((Self::Peer(client.into(), request), inventory))
    }

    /// Reads the first entries of `run`; at least one.
    pub(crate) async fn entries(&self, run: Run) -> io::Result<Vec<wal::Entry>> {
        let entries = match self.clone() {
            Self::Quarantined(remains) => {
                blocking(move || remains.log.entries(run, READ_BYTES_MAX)).await??
            }
            Self::Running(running) => {
                let (wal, range) = (running.wal.clone(), run.first..run.last.index.saturating_add(1));
                let read = blocking(move || wal.entries(range, READ_BYTES_MAX)).await?;
                read.inspect_err(|_| running.damage.notify_one())?
            }
            Self::Peer(mut client, request) => {
                let last = Some((&codec::log_id(run.last)).into());
                let request = RepairRequest {
                    first: run.first,
                    last,
                    ..request
                };
                let entries = call(SNAPSHOT_STALL, client.read_entries(request)).await?.entries;
                let entries = entries.into_iter().map(|entry| wal::Entry {
                    position: codec::position(&entry.id.unwrap_or_default().into()),
                    payload: entry.payload,
                });
                entries.collect()
            }
        };
        let expected = (run.first..=run.last.index).map(|index| run.at(index));
        if entries
            .iter()
            .map(|entry| entry.position)
            .eq(expected.take(entries.len().max(1)))
        {
            Ok(entries)
        } else {
            Err(io::Error::other(format!(
                "log entry {} is no longer there",
                run.first
            )))
        }
    }

    /// Streams the snapshot file.
    pub(crate) async fn snapshot(&self) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
        let snapshot = match self.clone() {
            Self::Quarantined(remains) => remains.snapshot.clone(),
            Self::Running(running) => {
                let file = running.snapshots.clone();
                blocking(move || file.open())
                    .await?
                    .inspect_err(|_| running.damage.notify_one())?
            }
            Self::Peer(mut client, request) => {
                let parts = call(SNAPSHOT_STALL, client.read_snapshot(request)).await?;
                return Ok(parts.map_ok(|part| part.bytes).map_err(io::Error::other).boxed());
            }
        };
        Ok(parts(
            snapshot.ok_or_else(|| io::Error::other("there is no snapshot"))?,
        ))
    }
}

fn parts(snapshot: SnapshotData) -> BoxStream<'static, io::Result<Bytes>> {
    let parts = stream::try_unfold(0, move |at| {
        let snapshot = snapshot.clone();
        async move {
            let part = blocking(move || snapshot.part(at)).await??;
            let next = at + part.len() as u64;
            Ok((next > at).then_some((part, next)))
        }
    });
    parts.boxed()
}

async fn call<T>(limit: Duration, call: impl Future<Output = Result<Response<T>, Status>>) -> io::Result<T> {
    let response = timeout(limit, call).await?;
    response
        .map(Response::into_inner)
        .map_err(|status| io::Error::other(reason(&status)))
}
