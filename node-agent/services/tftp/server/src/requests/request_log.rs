//! Logs each request, and shares the [`History`] among the members outside the Raft log.
//!
//! Every member sends the requests that it has served to the others, so any of them can show a boot that spanned a
//! failover. Delivery is best effort. A member that starts copies the history of another.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use replication::{AskError, NodeId, PeerMessage, Replica, RequestHandler};
use tftp_core::refusal::Refusal;
use tftp_core::state::{NewSession, SessionKey, TftpState};
use tftp_core::transfer::End;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::boot::history::{History, Protocol, RequestRecord, STARTED};

/// The first byte of a message with records. Messages with download positions start with 1.
const MESSAGE_VERSION: u8 = 2;
/// The request for a member's whole history. The other peer requests of the service start with 1 to 4.
const COPY_REQUEST: &[u8] = &[5];
/// Maximum number of records in one message. In a flood, the other members do not learn of the excess.
const RECORDS_PER_MESSAGE_MAX: usize = 256;
/// Minimum time between two messages. The first record after a quiet period is sent at once.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for copying one member's history.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// This member's history. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RequestLog(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    history: Mutex<History>,
    unsent: Mutex<Vec<RequestRecord>>,
    noted: Notify,
}

/// Starts the record of a request that has just arrived.
pub fn record(protocol: Protocol, address: Option<IpAddr>, name: &str) -> RequestRecord {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the driver, and records show the time of day"
    )]
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    RequestRecord {
        id: uuid::Uuid::new_v4().as_u64_pair().1,
        unix_ms: u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX),
        protocol,
        address: address.map(|address| address.to_canonical()),
        mac: crate::boot::identity_in(name).map(|identity| identity.mac),
        name: name.to_owned(),
        file: String::new(),
        bytes: 0,
        size: 0,
        end: STARTED.to_owned(),
        reason: String::new(),
    }
}

/// A TFTP download that has ended.
pub struct EndedDownload<'a> {
    /// The ID that [`RequestLog::download_started`] got.
    pub id: u64,
    /// The download's negotiated parameters.
    pub fixed: &'a NewSession,
    /// The last block that the client acknowledged.
    pub acked: Option<u64>,
    /// Blocks sent by this member, including retransmissions.
    pub blocks_sent: u64,
    /// How long this member served it.
    pub time: Duration,
    /// How it ended.
    pub end: End,
}

impl RequestLog {
    /// Adds a record to the history of all members.
    pub fn note(&self, record: RequestRecord) {
        let record = record.bounded();
        let mut unsent = self.0.unsent.lock();
        if unsent.len() < RECORDS_PER_MESSAGE_MAX {
            unsent.push(record.clone());
        }
        drop(unsent);
        self.0.history.lock().note(record);
        self.0.noted.notify_one();
    }

    /// A copy of the history, so that its readers hold up no request.
    pub(crate) fn history(&self) -> History {
        self.0.history.lock().clone()
    }

    /// Records the start of a TFTP download. The log entry lacks the requested `name`, so a new leader finds it here.
    pub fn download_started(&self, id: u64, name: &str, fixed: &NewSession) {
        self.note(download(id, name, fixed));
    }

    /// Logs and records the end of a TFTP download.
    pub fn download_ended(&self, ended: &EndedDownload<'_>) {
        let EndedDownload { id, fixed, end, .. } = *ended;
        let started = self
            .0
            .history
            .lock()
            .find(fixed.key.client().to_canonical(), id)
            .cloned();
        let mut record = started.unwrap_or_else(|| download(id, fixed.path.as_str(), fixed));
        record.end = end_name(end).to_owned();
        record.bytes = match end {
            End::Complete => fixed.size,
            _ => fixed
                .size
                .min(ended.acked.unwrap_or(0) * u64::from(fixed.block_size)),
        };
        info!(
            peer = %fixed.key.peer(),
            name = record.name,
            file = fixed.path.as_str(),
            bytes = fixed.size,
            sent = record.bytes,
            blocks_sent = ended.blocks_sent,
            seconds = ended.time.as_secs_f64(),
            end = record.end,
            "transfer ended"
        );
        self.note(record);
    }

    /// Logs and records a refused TFTP request.
    pub fn refused(&self, key: SessionKey, name: &str, refusal: &Refusal) {
        let record = RequestRecord {
            end: refusal.result.to_owned(),
            reason: refusal.message.clone(),
            ..record(Protocol::Tftp, Some(key.client()), name)
        };
        let record = record.bounded();
        // The name is logged as a string value, so the logger quotes and escapes it.
        info!(peer = %key.peer(), file = record.name, reason = refusal.message, "request refused");
        self.note(record);
    }

    /// Records the end of a TFTP upload, after `bytes` bytes.
    pub(crate) fn upload_ended(&self, client: SocketAddr, file: &str, bytes: u64, end: &str) {
        self.note(RequestRecord {
            file: file.to_owned(),
            bytes,
            size: bytes,
            end: end.to_owned(),
            ..record(Protocol::Tftp, Some(client.ip()), file)
        });
    }

    /// Adds the records in another member's message. Ignores other messages.
    pub fn receive(&self, told: &PeerMessage) {
        self.add(&told.message);
    }

    fn add(&self, message: &[u8]) {
        if let Some((&MESSAGE_VERSION, body)) = message.split_first() {
            let records: Vec<RequestRecord> = postcard::from_bytes(body).unwrap_or_default();
            let mut history = self.0.history.lock();
            records.into_iter().for_each(|record| history.note(record));
        }
    }

    /// Copies another member's history, and sends this member's records to the others. Never returns.
    pub async fn share(self, replica: Replica<TftpState>) {
        let copy = async {
            replica.caught_up().await;
            for peer in replica.peers() {
                if let Ok(Ok(1..)) = timeout(COPY_TIMEOUT, self.copy(&replica, peer.id)).await {
                    break;
                }
            }
        };
        let send = async {
            loop {
                self.0.noted.notified().await;
                let unsent = std::mem::take(&mut *self.0.unsent.lock());
                if !unsent.is_empty() {
                    replica.tell(message(&unsent));
                    sleep(MESSAGE_INTERVAL).await;
                }
            }
        };
        tokio::join!(copy, send);
    }

    /// Returns the number of messages that the peer sent.
    async fn copy(&self, replica: &Replica<TftpState>, peer: NodeId) -> Result<usize, AskError> {
        let (mut messages, mut count) = (replica.ask(peer, COPY_REQUEST.into()).await?, 0);
        while let Some(message) = messages.next().await {
            self.add(&message?);
            count += 1;
        }
        Ok(count)
    }

    /// Adds requests for the history to those that `others` handles.
    pub fn answerer(self, others: RequestHandler) -> RequestHandler {
        Arc::new(move |request: Bytes| {
            if request != COPY_REQUEST {
                return others(request);
            }
            let records: Vec<_> = self.0.history.lock().records().cloned().collect();
            let parts = stream::iter(records).chunks(RECORDS_PER_MESSAGE_MAX);
            parts.map(|part| Ok(message(&part))).boxed()
        })
    }
}

fn download(id: u64, name: &str, fixed: &NewSession) -> RequestRecord {
    RequestRecord {
        id,
        file: fixed.path.to_string(),
        size: fixed.size,
        ..record(Protocol::Tftp, Some(fixed.key.client()), name)
    }
}

fn message(records: &[RequestRecord]) -> Bytes {
    let bytes = postcard::to_extend(records, vec![MESSAGE_VERSION]);
    bytes.expect("serializing into a Vec cannot fail").into()
}

/// The value of the label `end` for a finished download.
pub(crate) fn end_name(end: End) -> &'static str {
    match end {
        End::Complete => "complete",
        End::ClientFinishedEarly { .. } => "client_finished_early",
        End::ClientError { .. } => "client_error",
        End::GaveUp { .. } => "gave_up",
        End::Idle => "idle",
    }
}
