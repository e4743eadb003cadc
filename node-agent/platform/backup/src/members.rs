//! Downloads a group's state and file content from its members.

use std::sync::Arc;

use admin_client::endpoints::ArchiveQuery;
use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError, Response};
use anyhow::Context;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all, ready};
use futures::stream::{BoxStream, FuturesUnordered};
use jiff::Timestamp;
use operator_api::MemberStatus;
use operator_api::admin::Role;
use operator_api::config::ServiceKind;
use replication::{ArchivedEntry, Node};
use uuid::Uuid;

use super::chunks::{ChunkStream, VerifiedHeader, checked, counted, stream_of};
use super::contents::ContentDigest;
use super::note;

/// The member in this process, as the source of continuous backup.
#[derive(Clone)]
pub struct LocalMember {
    /// Its Raft node.
    pub node: Node,
    /// Its service.
    pub service: ServiceKind,
    /// Its group's UUID.
    pub group: Uuid,
    /// `None` if the service has no files.
    pub files: Option<Arc<dyn ContentSource>>,
}

/// The file content that a service keeps outside its log, by SHA-256.
pub trait ContentSource: Send + Sync {
    /// The content that an applied entry may have added. Fails if that is no longer known.
    fn added_by(&self, entry: &ArchivedEntry) -> anyhow::Result<Vec<[u8; 32]>>;

    /// Opens content, which is kept until the stream is dropped. Fails if no member has it.
    fn open(&self, sha256: [u8; 32]) -> BoxFuture<'_, anyhow::Result<OpenedContent>>;
}

/// The size of file content in bytes, and its bytes.
pub type OpenedContent = (u64, BoxStream<'static, std::io::Result<bytes::Bytes>>);

/// The members that can supply a backup, in the order in which they are tried.
pub(super) struct SourceMembers {
    /// The service that the members report.
    pub(super) service: ServiceKind,
    /// The group's UUID. State of any other group is refused.
    pub(super) group: Uuid,
    /// The timeline of a base backup. Any other backup belongs to the group's newest.
    pub(super) timeline: Option<Uuid>,
    members: Vec<AdminClient>,
    pub(super) end: LogEnd,
    /// Takes the place of `members` for a base backup.
    local: Option<LocalMember>,
}

/// What is known of the end of the group's log before the backup is taken.
#[derive(Clone, Copy)]
pub(super) enum LogEnd {
    /// The leader's commit index, which the backup must include.
    Committed(u64),
    /// The highest applied index of the members that respond. They have no leader, so they may lag.
    Applied(u64),
    /// The member in this process leads, and writes a base backup.
    Local,
}

impl SourceMembers {
    pub(super) fn local(member: LocalMember, timeline: Uuid) -> Self {
        Self {
            service: member.service,
            group: member.group,
            timeline: Some(timeline),
            members: Vec::new(),
            local: Some(member),
            end: LogEnd::Local,
        }
    }

    /// The time for a backup's name. A base backup has the group's wall time, like the entries that follow it.
    pub(super) fn now(&self) -> Timestamp {
        let of_group =
            |local: &LocalMember| Timestamp::from_millisecond(local.node.wall_ms().cast_signed()).ok();
        self.local
            .as_ref()
            .and_then(of_group)
            .unwrap_or_else(Timestamp::now)
    }

    /// Finds the members. If there is a leader, the backup will include every write that was acknowledged before this
    /// call.
    pub(super) async fn of(leader: &Leader) -> anyhow::Result<Self> {
        let status = match leader.status().await {
            Ok(status) => status,
            Err(error) => return Self::without_leader(leader, error).await,
        };
        let group = group_of(&status).context("the leader's status has no group ID")?;
        // Followers come first, because encoding the state slows down the member that does it.
        let ranked = status
            .detail
            .iter()
            .flat_map(|detail| &detail.members)
            .map(async |member| {
                let client = leader.client_at(&member.admin_address);
                let is_last = client.status().await.map_or(true, |own| is_witness(&own));
                ((is_last, member.admin_address == status.admin_address), client)
            });
        let mut members = join_all(ranked).await;
        members.sort_by_key(|(rank, _)| *rank);
        Ok(Self {
            service: status.service,
            group,
            timeline: None,
            members: members.into_iter().map(|(_, client)| client).collect(),
            end: LogEnd::Committed(status.commit_index),
            local: None,
        })
    }

    /// Selects the members to back up from when there is no leader: all that respond, the one with the highest applied
    /// index first.
    async fn without_leader(leader: &Leader, why: anyhow::Error) -> anyhow::Result<Self> {
        let mut members = Vec::new();
        for client in leader.clients() {
            if let Ok(status) = client.status().await
                && let Some(group) = group_of(&status)
            {
                members.push((status, group, client));
            }
        }
        members.sort_by_key(|(status, ..)| (std::cmp::Reverse(status.applied_index), is_witness(status)));
        let Some((furthest, group, _)) = members.first() else {
            return Err(why.context("no member of a group responds"));
        };
        note(format_args!(
            "no leader responds ({why:#}); the backup is taken from one member's copy, and may lack the newest writes"
        ));
        Ok(Self {
            service: furthest.service,
            group: *group,
            timeline: None,
            end: LogEnd::Applied(furthest.applied_index),
            members: members.into_iter().map(|(.., client)| client).collect(),
            local: None,
        })
    }

    /// The last log index that the group has from its backup, if that came from elsewhere than the archive with this ID.
    pub(super) async fn restored_elsewhere(&self, archive: &str) -> Option<u64> {
        let query = &ArchiveQuery {
            archive: archive.to_owned(),
        };
        let asked = self
            .members
            .iter()
            .map(|member| Box::pin(member.restored_elsewhere(query)));
        let mut responses = FuturesUnordered::from_iter(asked).filter_map(|asked| ready(asked.ok()));
        responses.next().await?
    }

    /// Downloads the group's state as a backup file, and passes the stream to `take`. `take` also gets a cell that
    /// holds the header once the stream is verified. The stream ends with an error if the backup is incomplete. On
    /// failure, the next member is tried.
    pub(super) async fn state<T>(
        &self,
        take: impl AsyncFn(ChunkStream, VerifiedHeader) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        if let Some(local) = &self.local {
            let (chunks, verified) = checked(stream_of(local.node.base_backup().await?), self.group);
            return take(chunks, verified).await;
        }
        let at_least = match self.end {
            LogEnd::Committed(index) => index,
            LogEnd::Applied(_) | LogEnd::Local => 0,
        };
        let mut problem = anyhow::anyhow!("the group has no members");
        for member in &self.members {
            let taken = async {
                let (chunks, verified) = checked(chunks(member.backup(at_least).await?), self.group);
                take(chunks, verified).await
            };
            match taken.await {
                Ok(taken) => return Ok(taken),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    /// Streams the content of a TFTP file to `take`. On failure, the next member is tried. Returns false if no member
    /// has the content any more.
    pub(super) async fn content(
        &self,
        hash: ContentDigest,
        take: impl AsyncFn(ChunkStream) -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        if let Some(files) = self.local.as_ref().and_then(|local| local.files.as_ref()) {
            return take(files.open(hash.0).await?.1).await.map(|()| true);
        }
        let mut problem = None;
        for member in &self.members {
            match member.content(&hash.to_string()).await {
                Ok(response) => match take(chunks(response)).await {
                    Ok(()) => return Ok(true),
                    Err(error) => problem = Some(error),
                },
                Err(ClientError::Refused { status, .. }) if status == hyper::StatusCode::NOT_FOUND => {}
                Err(error) => problem = problem.or(Some(error.into())),
            }
        }
        problem.map_or(Ok(false), Err)
    }
}

/// The UUID of the member's group. `None` for an edge cache: it may hold only part of the state, so its backup would
/// restore an incomplete group.
fn group_of(status: &MemberStatus) -> Option<Uuid> {
    let group = status.detail.as_ref()?.group_id.as_ref()?;
    group.parse().ok().filter(|_| status.role != Role::Cache)
}

/// A witness serves no client, so its backup does not say that a client CA has closed the data.
fn is_witness(status: &MemberStatus) -> bool {
    status.detail.as_ref().is_some_and(|detail| detail.witness)
}

fn chunks(response: Response) -> ChunkStream {
    let chunks = response.chunks();
    counted(chunks.map(|chunk| chunk.map_err(std::io::Error::other)).boxed())
}
