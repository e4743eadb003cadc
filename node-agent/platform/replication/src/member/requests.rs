//! Passes the requests of peers and edge caches to the service's handler.

use std::pin::Pin;
use std::task::ready;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

use crate::member::Member;
use crate::transport::proto;

pub(crate) type ReplyStreamOf<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Passes a request to the service and streams the response. This runs on Raft's thread, so it yields while another
/// thread has the state locked.
pub(crate) async fn answer(
    member: &Member,
    question: Bytes,
) -> Result<impl Stream<Item = Result<proto::Message, Status>> + Send + use<>, Status> {
    let request_handler = member
        .request_handler()
        .ok_or_else(|| Status::unavailable("the service on this member is still starting"))?;
    let mut is_busy = member.applied.is_busy().subscribe();
    // This cannot fail, because the member holds the sender.
    is_busy.wait_for(|is_busy| !is_busy).await.ok();
    let (mut parts, mut changes) = (
        request_handler(question),
        WatchStream::from_changes(is_busy.clone()),
    );
    let parts = futures::stream::poll_fn(move |context| {
        while *is_busy.borrow() && ready!(changes.poll_next_unpin(context)).is_some() {}
        parts.poll_next_unpin(context)
    });
    Ok(parts.map(|part| match part {
        Ok(bytes) => Ok(proto::Message {
            bytes,
            ..proto::Message::default()
        }),
        Err(error) => Err(Status::aborted(error.to_string())),
    }))
}
