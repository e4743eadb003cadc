//! `get_last_log`: returns the lines of a client's copy of a log that no client has received yet.

use std::sync::Arc;

use hyper::StatusCode;
use kv_api::{ApiResponse, LogPosition, Refusal, Value};
use kv_core::{Change, FORMAT_19, Outcome, PlacedCopy, lines};

use super::{NativeApi, outcomes};
use crate::requests::Requester;

impl NativeApi {
    /// After a timeout, this request has marked no lines as received, and never will.
    pub(super) async fn extract(
        &self,
        server: Arc<str>,
        (log, position): (&[u8], LogPosition),
        whole_lines: bool,
        requester: Requester<'_>,
    ) -> Result<ApiResponse, Refusal> {
        let copy = match position {
            LogPosition::File { identity, offset } => PlacedCopy::in_file(log, &identity, offset)?,
            LogPosition::Timestamps { offset } => PlacedCopy::by_timestamps(log, offset)?,
            LogPosition::Unknown => {
                let copy = lines::considered(log, whole_lines);
                let digests = lines::digests(copy)?;
                let answer = self.write(Change::Extract { server, digests }, requester).await?;
                let new = answer.start.map(|start| Value::from(lines::suffix(copy, start)));
                let value = new.unwrap_or_default();
                return Ok(ApiResponse { value, ..answer });
            }
        };
        if self.handles.cluster.replica().group_format() < FORMAT_19 {
            let sentence = "a position needs log format 19, which this member has not reached: finish the upgrade, or retry";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, sentence));
        }
        let coverage = Box::new(copy.coverage.clone());
        let change = Change::ExtractAt { server, coverage };
        let result = self.handles.writes.submit(&change, requester).await;
        let value = match &result {
            Ok(Outcome::Claimed { new, .. }) => copy.select(new),
            _ => Value::empty(),
        };
        let answer = outcomes::written(result, &change).await?;
        Ok(ApiResponse { value, ..answer })
    }
}
