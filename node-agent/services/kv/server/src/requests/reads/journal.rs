//! Pages of a journal.

use hyper::StatusCode;
use kv_api::{ApiResponse, Refusal, Row};
use kv_core::{Compacted, Entry, KvState};

use crate::requests::rows::StoredRow;

/// A page ends once its entries reach this size.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Up to `limit` entries of the journal `name`, starting at index `from`, and the rest of the response.
pub(super) fn page(
    state: &KvState,
    name: &str,
    from: Option<u64>,
    limit: usize,
) -> Result<(ApiResponse, Vec<StoredRow>), Refusal> {
    let entries = match state.journal(name, from) {
        None => return Ok(Default::default()),
        Some(Err(Compacted { oldest })) => {
            return Err(Refusal {
                oldest: Some(oldest),
                ..Refusal::new(
                    StatusCode::GONE,
                    format!("these journal entries have been discarded: the oldest available is {oldest}"),
                )
            });
        }
        Some(Ok(entries)) => entries,
    };
    let (mut rows, mut bytes, mut is_cut) = (Vec::new(), 0, false);
    for (index, Entry { unix_ms, value }) in entries {
        if rows.len() == limit || bytes >= PAGE_BYTES_MAX {
            is_cut = true;
            break;
        }
        bytes += value.len();
        let row = Row {
            index: Some(index),
            unix_ms: Some(*unix_ms),
            ..Row::default()
        };
        rows.push((row, value.clone()));
    }
    let response = ApiResponse {
        valid: true,
        index: Some(state.journal_last(name)),
        more: is_cut,
        ..ApiResponse::default()
    };
    Ok((response, rows))
}
