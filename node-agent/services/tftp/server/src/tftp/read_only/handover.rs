//! The request with which a member passes a download that it began without a quorum to the leader.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use replication::{AskError, NodeId, Replica, RequestHandler};
use serde::{Deserialize, Serialize};
use tftp_core::state::{NewSession, TftpState};
use tokio::sync::mpsc;

/// The first byte of the request. The other peer requests of the service start with 1 to 3.
const REQUEST_VERSION: u8 = 4;
/// Maximum number of downloads that wait to be continued. The clients of further ones start again.
const WAITING_MAX: usize = 4096;

/// A running download. Members of different versions exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handover {
    /// The key's local address has the download's own port.
    pub(super) fixed: NewSession,
    /// The last block that the client has acknowledged; `None` before its first ACK.
    pub(super) acked: Option<u64>,
}

impl Handover {
    pub(super) async fn send(&self, replica: &Replica<TftpState>, leader: NodeId) -> Result<(), AskError> {
        let request =
            postcard::to_extend(self, vec![REQUEST_VERSION]).expect("serializing into a Vec cannot fail");
        let mut responses = replica.ask(leader, request.into()).await?;
        responses.next().await.transpose().map(drop)
    }
}

/// Adds handovers to the requests that `others` handles. Also returns the channel that receives them.
pub(crate) fn answerer(others: RequestHandler) -> (RequestHandler, mpsc::Receiver<Handover>) {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let answerer: RequestHandler = Arc::new(move |request: Bytes| match request.split_first() {
        Some((&REQUEST_VERSION, body)) => {
            let handover = postcard::from_bytes(body).map_err(|error| error.to_string());
            let queued =
                handover.and_then(|handover| sender.try_send(handover).map_err(|error| error.to_string()));
            stream::iter([queued.map(|()| Bytes::new()).map_err(AskError)]).boxed()
        }
        _ => others(request),
    });
    (answerer, receiver)
}
