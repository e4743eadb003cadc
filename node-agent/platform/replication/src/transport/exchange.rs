//! Requests and responses in turn on one gRPC stream. A call for each would cost headers, trailers and a task.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status, Streaming};

/// An open stream on which no request awaits its response.
pub(crate) struct Exchange<Q, R> {
    requests: mpsc::Sender<Q>,
    responses: Streaming<R>,
    /// What the peer sent when the stream opened.
    pub(crate) metadata: MetadataMap,
}

impl<Q, R> Exchange<Q, R> {
    /// Waits until the peer or the connection ends the stream. Cancel-safe.
    pub(crate) async fn closed(&mut self) {
        self.responses.message().await.ok();
    }
}

/// Sends `request` on the stream `open`, or on a new one from `call`. Only a response gives the stream back, so a late
/// response is never taken for that of the next request.
pub(crate) async fn exchange<Q, R, F: Future<Output = Result<Response<Streaming<R>>, Status>>>(
    open: Option<Exchange<Q, R>>,
    request: Q,
    call: impl FnOnce(ReceiverStream<Q>) -> F,
) -> Result<(Exchange<Q, R>, R), Status> {
    let closed = || Status::unavailable("the connection has closed");
    let mut open = if let Some(open) = open.filter(|open| !open.requests.is_closed()) {
        open.requests.try_send(request).map_err(|_| closed())?;
        open
    } else {
        let (requests, queued) = mpsc::channel(1);
        requests.try_send(request).map_err(|_| closed())?;
        let (metadata, responses, _) = Box::pin(call(queued.into())).await?.into_parts();
        Exchange {
            requests,
            responses,
            metadata,
        }
    };
    let response = open.responses.message().await?.ok_or_else(closed)?;
    Ok((open, response))
}
