//! Runs each mutating request to completion, even if its client disconnects.
//!
//! When a connection closes, the server drops its handler. That would cancel a membership change, a hub order or a file
//! upload at an arbitrary point, so these run in their own tasks.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::ErrorResponse;

/// The mutating requests in progress.
#[derive(Clone)]
pub(super) struct Changes {
    slots: Arc<Semaphore>,
    tasks: TaskTracker,
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(CHANGES_MAX)),
            tasks: TaskTracker::new(),
        }
    }
}

/// Handles a request in its own task, unless it is read-only.
pub(super) async fn carry_out(State(changes): State<Changes>, request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let slot = changes.slots.acquire_owned().await;
    let responding = changes.tasks.spawn(async move {
        let response = next.run(request).await;
        drop(slot);
        response
    });
    responding.await.unwrap_or_else(|error| {
        let reason = format!("this member aborted the request: {error}");
        ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, reason).into_response()
    })
}

/// Maximum number of concurrent mutating requests; the same as the admin port's connection limit. A request counts
/// until it ends, even if its client has disconnected.
const CHANGES_MAX: usize = 256;
