//! Runs each mutating request to completion, even if its client disconnects.
//!
//! When a connection closes, the server drops its handler. That would cancel a membership change, a hub order or a file
//! upload at an arbitrary point, so these run in their own tasks.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::{ErrorResponse, Outcome};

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

impl Changes {
    /// Runs a request's handler in its own task.
    pub(super) async fn carry_out(
        self,
        handling: BoxFuture<'static, Outcome<Response>>,
    ) -> Outcome<Response> {
        let slot = self.slots.acquire_owned().await;
        let responding = self.tasks.spawn(async move {
            let outcome = handling.await;
            drop(slot);
            outcome
        });
        responding.await.unwrap_or_else(|error| {
            let reason = format!("this member aborted the request: {error}");
            Err(ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, reason))
        })
    }
}

/// Maximum number of concurrent mutating requests; the same as the admin port's connection limit. A request counts
/// until it ends, even if its client has disconnected.
const CHANGES_MAX: usize = 256;
