//! The log line, the metrics and the history record of one HTTP request.

use std::net::SocketAddr;

use tokio::time::Instant;
use tracing::info;

use super::BodySource;
use crate::boot::history::{NOT_FOUND, Protocol, RequestRecord, STARTED};
use crate::content::CHUNK_BYTES;
use crate::http::message::{Body, HttpResponse, Request};
use crate::requests::{Metrics, request_log};

/// Reports a response when it is dropped, so that one that breaks off is reported too.
pub(super) struct Report<'a> {
    metrics: &'a Metrics,
    client: SocketAddr,
    status: u16,
    record: RequestRecord,
    began: Instant,
}

impl<'a> Report<'a> {
    /// `request` is `None` if it was malformed.
    pub(super) fn new(
        metrics: &'a Metrics,
        client: SocketAddr,
        request: Option<&Request>,
        response: &HttpResponse,
        source: Option<&BodySource>,
    ) -> Self {
        let status = response.status.as_u16();
        metrics.http_request(status);
        let name = request.map_or("", |request| &request.name);
        let mut record = request_log::record(Protocol::Http, Some(client.ip()), name);
        if let Some(BodySource::File(_, path) | BodySource::Memory(_, Some(path))) = source {
            record.file = path.to_string();
        }
        if let Body::Text(text) = &response.body
            && status >= 400
        {
            text.trim_end().clone_into(&mut record.reason);
        }
        Self {
            metrics,
            client,
            status,
            record: record.bounded(),
            began: Instant::now(),
        }
    }

    /// Notes that a body of `bytes` follows. Returns the counter of the bytes sent.
    pub(super) fn start_body(&mut self, bytes: u64) -> &mut u64 {
        self.record.size = bytes;
        // The other members learn of a long download now, in case this one dies before its end.
        if bytes > CHUNK_BYTES {
            self.metrics.request_log().note(self.record.clone());
        }
        &mut self.record.bytes
    }

    /// Notes that the kernel has accepted the whole response.
    pub(super) fn complete(&mut self) {
        "complete".clone_into(&mut self.record.end);
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        let (client, status, mut record) = (self.client, self.status, self.record.clone());
        match status {
            404 => NOT_FOUND.clone_into(&mut record.end),
            300.. => record.end = format!("status_{status}"),
            _ if record.end == STARTED => "interrupted".clone_into(&mut record.end),
            _ => {}
        }
        if status >= 400 {
            info!(%client, file = record.name, status, reason = record.reason, "HTTP request refused");
        } else {
            info!(
                %client,
                name = record.name,
                file = record.file,
                status,
                bytes = record.size,
                sent = record.bytes,
                seconds = self.began.elapsed().as_secs_f64(),
                end = record.end,
                "HTTP request ended"
            );
        }
        self.metrics.http_sent(record.bytes);
        self.metrics.request_log().note(record);
    }
}
