//! `POST /v1/membership/...`: each request is one idempotent membership change. The caller decides which comes next.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use operator_api::admin::{AddLearner, Identity, Initialize, MemberRef};
use replication::MembershipError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::{Admin, Authorized, ErrorResponse, Shared, Step};

/// Builds the routes of the membership API. Each of them changes the membership or the leadership.
pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/membership/forget-cache", post(forget_cache))
        .route("/v1/membership/initialize", post(initialize))
        .route("/v1/membership/add-learner", post(add_learner))
        .route("/v1/membership/join", post(join))
        .route("/v1/membership/promote", post(promote))
        .route("/v1/membership/remove", post(remove))
        .route("/v1/membership/transfer", post(transfer))
}

type PeerStatus = Result<Response, ErrorResponse>;

async fn initialize(State(admin): Shared, _: Authorized, Body(body): Body<Initialize>) -> PeerStatus {
    let group_id = group_id(&body.group_id)?;
    admin.expect_sent_backup()?;
    admin.fetch_archived_backup().await?;
    let identity = take(admin.control.initialize(group_id)).await?;
    admin.forget_sent_backup();
    Ok(identity_json(&identity))
}

async fn add_learner(State(admin): Shared, _: Authorized, Body(body): Body<AddLearner>) -> PeerStatus {
    let step = admin
        .control
        .add_learner(body.name, body.peer_address, body.admin_address);
    Ok(identity_json(&take(step).await?))
}

async fn join(State(admin): Shared, _: Authorized, Body(body): Body<Identity>) -> PeerStatus {
    let identity = replication::Identity {
        group_id: group_id(&body.group_id)?,
        node_id: body.node_id,
    };
    done(take(admin.control.join(identity)).await)
}

async fn promote(State(admin): Shared, _: Authorized, Body(body): Body<MemberRef>) -> PeerStatus {
    done(take(admin.control.promote(node_id(&body)?)).await)
}

async fn remove(State(admin): Shared, _: Authorized, Body(body): Body<MemberRef>) -> PeerStatus {
    done(take(admin.control.remove(node_id(&body)?)).await)
}

async fn transfer(State(admin): Shared, _: Authorized, Body(body): Body<MemberRef>) -> PeerStatus {
    done(take(admin.control.transfer(body.node_id)).await)
}

/// Waits for a membership change to finish, for at most [`STEP_TIMEOUT`].
async fn take<T>(step: Step<'_, T>) -> Result<T, ErrorResponse> {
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
            MembershipError::NotLeader { leader_admin_address } => Self::not_leader(leader_admin_address),
            MembershipError::Invalid(reason) => Self::new(StatusCode::CONFLICT, reason),
            MembershipError::Timeout(reason) => Self::new(StatusCode::GATEWAY_TIMEOUT, reason),
            MembershipError::Stopping => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "this member is stopping; retry at another one",
            ),
        }
    }
}

pub(super) fn group_id(text: &str) -> Result<Uuid, ErrorResponse> {
    Uuid::parse_str(text).map_err(|error| {
        ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            format!("groupId `{}` is not a UUID: {error}", text.escape_debug()),
        )
    })
}

fn node_id(body: &MemberRef) -> Result<u64, ErrorResponse> {
    body.node_id.ok_or_else(|| {
        ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            "nodeId is missing: set it to the node ID of the member to change",
        )
    })
}

fn identity_json(identity: &replication::Identity) -> Response {
    json(&Identity {
        group_id: identity.group_id.to_string(),
        node_id: identity.node_id,
    })
}

fn done(outcome: Result<(), ErrorResponse>) -> PeerStatus {
    outcome.map(|()| json(&serde_json::json!({})))
}

fn json(value: &impl Serialize) -> Response {
    Json(value).into_response()
}

/// A JSON body, bounded in size and time. No body at all reads as `{}`.
pub(super) struct Body<T, const BYTES_MAX: usize = JSON_BYTES_MAX>(pub(super) T);

impl<T: DeserializeOwned, const BYTES_MAX: usize> FromRequest<Arc<Admin>> for Body<T, BYTES_MAX> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, _: &Arc<Admin>) -> Result<Self, ErrorResponse> {
        let reading = axum::body::to_bytes(request.into_body(), BYTES_MAX);
        let bytes = match tokio::time::timeout(JSON_READ_TIMEOUT, reading).await {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(_)) => {
                return Err(ErrorResponse::new(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    format!("the request body is truncated or larger than {BYTES_MAX} bytes"),
                ));
            }
            Err(_) => {
                return Err(ErrorResponse::new(
                    StatusCode::REQUEST_TIMEOUT,
                    "the request body did not arrive in time",
                ));
            }
        };
        let bytes: &[u8] = if bytes.is_empty() { b"{}" } else { &bytes };
        serde_json::from_slice(bytes).map(Self).map_err(|error| {
            ErrorResponse::new(
                StatusCode::BAD_REQUEST,
                format!("the JSON request body is not as expected: {error}"),
            )
        })
    }
}

/// Maximum size of a request body. Real ones have a few hundred bytes.
const JSON_BYTES_MAX: usize = 64 << 10;

/// How long a request body may take to arrive. This is generous, since a body fits into one packet.
const JSON_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a membership change. A promotion waits until the member has caught up, which may need a snapshot; the
/// caller retries.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

async fn forget_cache(State(admin): Shared, _: Authorized, Body(name): Body<String>) -> Json<bool> {
    Json(
        admin
            .monitor
            .as_ref()
            .is_some_and(|monitor| monitor.caches().forget(&name)),
    )
}
