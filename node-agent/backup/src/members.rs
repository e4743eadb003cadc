//! The members of a group, asked for what they hold.

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError, Response};
use anyhow::Context;
use futures::StreamExt;
use operator_api::MemberStatus;
use operator_api::admin::Role;
use operator_api::config::ServiceKind;
use uuid::Uuid;

use super::chunks::{Pieces, Seen, checked};
use super::contents::ContentDigest;
use super::note;

/// The members that may be asked for a backup, in this order.
pub(super) struct Givers {
    /// The service that the members say they run.
    pub(super) service: ServiceKind,
    /// The group's UUID. State of any other group is refused.
    pub(super) group: Uuid,
    members: Vec<AdminClient>,
    /// The backup has the log up to this index, or further.
    at_least: u64,
}

impl Givers {
    /// Finds the members. With a leader, the backup will have everything that was acknowledged before.
    pub(super) async fn of(leader: &Leader) -> anyhow::Result<Self> {
        let known = leader.ask(|client, _| async move { client.status().await }).await;
        let status = match known {
            Ok(status) => status,
            Err(error) => return Self::without_leader(leader, error).await,
        };
        let group = group_of(&status).context("the leader is in no group")?;
        // Followers come first, because encoding the state holds up the member that does it.
        let members = status.detail.map(|detail| detail.members).unwrap_or_default();
        let (mut others, own): (Vec<_>, Vec<_>) = members
            .into_iter()
            .map(|member| member.admin_address)
            .partition(|address| *address != status.admin_address);
        others.extend(own);
        Ok(Self {
            service: status.service,
            group,
            members: others.iter().map(|address| leader.client_at(address)).collect(),
            at_least: status.commit_index,
        })
    }

    /// All members that respond, the one that has applied most first.
    async fn without_leader(leader: &Leader, why: anyhow::Error) -> anyhow::Result<Self> {
        let mut members = Vec::new();
        for client in leader.clients() {
            if let Ok(status) = client.status().await
                && let Some(group) = group_of(&status)
            {
                members.push((status, group, client));
            }
        }
        members.sort_by_key(|(status, ..)| std::cmp::Reverse(status.applied_index));
        let Some((furthest, group, _)) = members.first() else {
            return Err(why.context("no member of a group responds"));
        };
        note(format_args!(
            "no leader answers ({why:#}); the backup holds what one member knows, and may lack the newest writes"
        ));
        Ok(Self {
            service: furthest.service,
            group: *group,
            members: members.into_iter().map(|(.., client)| client).collect(),
            at_least: 0,
        })
    }

    /// Gives the state of the group to `take`: the bytes of a backup's file, which end with an error if they are not whole, and
    /// what they hold. If this fails, the next member is asked.
    pub(super) async fn state<T>(
        &self,
        take: impl AsyncFn(Pieces, Seen) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut problem = anyhow::anyhow!("the group has no members");
        for member in &self.members {
            let taken = async {
                let (pieces, seen) = checked(pieces(member.backup(self.at_least).await?), self.group);
                take(pieces, seen).await
            };
            match taken.await {
                Ok(taken) => return Ok(taken),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    /// Gives content of a TFTP group's files to `take`. If this fails, the next member is asked. Returns false if no member
    /// has the content any more.
    pub(super) async fn content(
        &self,
        hash: ContentDigest,
        take: impl AsyncFn(Pieces) -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        let mut problem = None;
        for member in &self.members {
            match member.content(&hash.to_string()).await {
                Ok(response) => match take(pieces(response)).await {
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

/// None for an edge cache: it holds a part of the state at most, and a backup of it would restore an incomplete group.
fn group_of(status: &MemberStatus) -> Option<Uuid> {
    let group = status.detail.as_ref()?.group_id.as_ref()?;
    group.parse().ok().filter(|_| status.role != Role::Cache)
}

fn pieces(response: Response) -> Pieces {
    let pieces = response.pieces();
    pieces.map(|piece| piece.map_err(std::io::Error::other)).boxed()
}
