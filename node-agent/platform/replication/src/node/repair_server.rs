//! The `Repair` gRPC service: lets a member in quarantine read this member's log and snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::blocking;
use bytes::Bytes;
use futures::TryStreamExt as _;
use tonic::{Request, Response, Status};

use crate::member::Member;
use crate::member::remains::{Cause, Disk};
use crate::member::requests::ReplyStreamOf;
use crate::membership::repair::source::Source;
use crate::storage::codec;
use crate::storage::inventory::Inventory;
use crate::transport::proto::{self, Message, RepairRequest, repair_server};

type Reply<T> = Result<Response<T>, Status>;

pub(crate) struct RepairServer(pub(crate) Arc<Member>);

impl RepairServer {
    /// This member's data of the requested group; `None` if it has none that others should use.
    fn source(&self, request: &RepairRequest) -> Result<Option<Source>, Status> {
        if self.0.faults.failure.borrow().is_some() {
            return Err(Status::unavailable("this member is shutting down"));
        }
        let (identity, source) = match (self.0.running(), self.0.disk()) {
            (Some(running), _) => (running.identity, Source::Running(running.clone().into())),
            (None, Disk::Empty) => return Ok(None),
            (None, Disk::Quarantined(remains)) => match remains.cause {
                Cause::Diverged | Cause::Unidentified => return Ok(None),
                Cause::Replaced => {
                    return Err(Status::failed_precondition(
                        "disaster recovery has replaced the group",
                    ));
                }
                _ => (remains.identity, Source::Quarantined(remains)),
            },
            (None, Disk::Unchecked | Disk::Trusted) => {
                return Err(Status::unavailable("this member is still starting"));
            }
        };
        if identity.group_id.to_string() != request.group {
            return Err(Status::permission_denied("the request is for another group"));
        }
        Ok(Some(source))
    }

    fn data(&self, request: &RepairRequest) -> Result<Source, Status> {
        self.source(request)?
            .ok_or_else(|| Status::not_found("this member has no data"))
    }
}

fn message(bytes: Bytes) -> Message {
    Message {
        bytes,
        ..Message::default()
    }
}

#[tonic::async_trait]
impl repair_server::Repair for RepairServer {
    async fn survey(&self, request: Request<RepairRequest>) -> Reply<Message> {
        let (member, request) = (&self.0, request.into_inner());
        if member.running().is_none() && member.step.try_lock().is_err() {
            return Err(Status::unavailable("this member is replacing its files"));
        }
        let name = member.options.name.clone();
        let inventory = match self.source(&request)? {
            Some(Source::Quarantined(remains)) => {
                remains.is_merged.fetch_or(request.is_merging, Ordering::Relaxed);
                remains.inventory(&name)
            }
            Some(Source::Running(running)) => {
                let has_leader = member.is_caught_up();
                blocking(move || Inventory {
                    name,
                    node: Some(running.identity.node_id),
                    has_leader,
                    log: running.wal.outline(),
                    is_unsynced: false,
                    snapshot: running.snapshots.position(),
                    roster: running.roster(),
                })
                .await?
            }
            _ => Inventory {
                name,
                ..Inventory::default()
            },
        };
        let json = serde_json::to_vec(&inventory).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(message(json.into())))
    }

    async fn read_entries(&self, request: Request<RepairRequest>) -> Reply<proto::Entries> {
        let request = request.into_inner();
        let last = codec::position(&request.last.unwrap_or_default().into());
        let entries = self
            .data(&request)?
            .entries(wal::Run {
                first: request.first,
                last,
            })
            .await?;
        let entries = entries.into_iter().map(|entry| proto::Entry {
            id: Some((&codec::log_id(entry.position)).into()),
            payload: entry.payload,
        });
        Ok(Response::new(proto::Entries {
            entries: entries.collect(),
        }))
    }

    type ReadSnapshotStream = ReplyStreamOf<Message>;

    async fn read_snapshot(&self, request: Request<RepairRequest>) -> Reply<Self::ReadSnapshotStream> {
        let parts = self.data(request.get_ref())?.snapshot().await?;
        Ok(Response::new(Box::pin(parts.map_ok(message).err_into())))
    }
}
