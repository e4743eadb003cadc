//! `/v1/keys`: the state of a rotation, and its confirmation.

use admin_client::endpoints;
use axum::http::StatusCode;
use operator_api::admin::config::KeysStatus;

use super::routes::{Call, Handlers};
use super::{ErrorResponse, Outcome};
use crate::health::Monitor;

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::KEYS, status);
    handlers.add(endpoints::ACCEPT_SECRET, accept);
}

async fn status(call: Call, (): ()) -> Outcome<KeysStatus> {
    Ok(KeysStatus {
        is_rotating: call.admin.live()?.keys().is_rotating(),
    })
}

async fn accept(Call { admin, .. }: Call, (): ()) -> Outcome<()> {
    let live = admin.live()?;
    let peers = admin.monitor.as_ref().map(Monitor::peer_keys);
    let Some(peers) = peers.filter(|_| live.node().lease().is_valid() && !admin.is_witness) else {
        return Err(ErrorResponse::NotLeader(admin.control.status().leader));
    };
    let accepted = live.keys().accept(live.node(), &peers).await;
    accepted.map_err(|error| ErrorResponse::new(StatusCode::CONFLICT, error.to_string()))
}
