//! `POST /v1/membership/...`: each request is one idempotent membership change. The caller decides which comes next.

use std::time::Duration;

use admin_client::endpoints;
use axum::http::StatusCode;
use operator_api::admin::{AddLearner, Identity, Initialize, MemberRef};
use replication::MembershipError;
use uuid::Uuid;

use super::routes::{Call, Handlers};
use super::{ErrorResponse, Outcome, Step};

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::INITIALIZE, initialize);
    handlers.add(endpoints::ADD_LEARNER, add_learner);
    handlers.add(endpoints::JOIN, join);
    handlers.add(endpoints::PROMOTE, promote);
    handlers.add(endpoints::REMOVE, remove);
    handlers.add(endpoints::TRANSFER, transfer);
    handlers.add(endpoints::FORGET_CACHE, forget_cache);
    handlers.add(endpoints::KNOWS_CACHE, |call: Call, ()| async move {
        let monitor = call.admin.monitor.as_ref();
        Ok(monitor.is_some_and(|monitor| monitor.caches().knows(call.name())))
    });
}

async fn initialize(Call { admin, .. }: Call, body: Initialize) -> Outcome<Identity> {
    let group_id = group_id(&body.group_id)?;
    admin.expect_sent_backup()?;
    admin.fetch_archived_backup().await?;
    if let Some(live) = &admin.config {
        live.node().expect_members(body.members);
    }
    let identity = take(admin.control.initialize(group_id)).await?;
    admin.forget_sent_backup();
    Ok(shown(&identity))
}

async fn add_learner(Call { admin, .. }: Call, body: AddLearner) -> Outcome<Identity> {
    let step = admin
        .control
        .add_learner(body.name, body.peer_address, body.admin_address);
    Ok(shown(&take(step).await?))
}

async fn join(Call { admin, .. }: Call, body: Identity) -> Outcome<()> {
    let identity = replication::Identity {
        group_id: group_id(&body.group_id)?,
        node_id: body.node_id,
    };
    take(admin.control.join(identity)).await
}

async fn promote(Call { admin, .. }: Call, body: MemberRef) -> Outcome<()> {
    take(admin.control.promote(node_id(&body)?)).await
}

async fn remove(Call { admin, .. }: Call, body: MemberRef) -> Outcome<()> {
    take(admin.control.remove(node_id(&body)?)).await
}

async fn transfer(Call { admin, .. }: Call, body: MemberRef) -> Outcome<()> {
    take(admin.control.transfer(body.node_id)).await
}

async fn forget_cache(call: Call, name: String) -> Outcome<bool> {
    let monitor = call.admin.monitor.as_ref();
    Ok(monitor.is_some_and(|monitor| monitor.caches().forget(&name)))
}

/// Waits for a membership change to finish, for at most [`STEP_TIMEOUT`].
async fn take<T>(step: Step<'_, T>) -> Outcome<T> {
    match tokio::time::timeout(STEP_TIMEOUT, step).await {
        Ok(outcome) => outcome.map_err(ErrorResponse::from),
        Err(_) => Err(ErrorResponse::new(
            StatusCode::GATEWAY_TIMEOUT,
            format!(
                "the membership change did not finish within {} s, but may still complete: retry the request",
                STEP_TIMEOUT.as_secs()
            ),
        )),
    }
}

impl From<MembershipError> for ErrorResponse {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NotLeader { leader_admin_address } => Self::misdirected(leader_admin_address),
            MembershipError::Invalid(reason) => Self::new(StatusCode::CONFLICT, reason),
            MembershipError::Timeout(reason) => Self::new(StatusCode::GATEWAY_TIMEOUT, reason),
            MembershipError::Stopping => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "this member is stopping; retry at another one",
            ),
        }
    }
}

pub(super) fn group_id(text: &str) -> Outcome<Uuid> {
    Uuid::parse_str(text).map_err(|error| {
        ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            format!("groupId `{}` is not a UUID: {error}", text.escape_debug()),
        )
    })
}

fn node_id(body: &MemberRef) -> Outcome<u64> {
    body.node_id.ok_or_else(|| {
        ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            "nodeId is missing: set it to the node ID of the member to change",
        )
    })
}

fn shown(identity: &replication::Identity) -> Identity {
    Identity {
        group_id: identity.group_id.to_string(),
        node_id: identity.node_id,
    }
}

/// Timeout of a membership change. A promotion waits until the member has caught up, which may need a snapshot; the
/// caller retries.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
