//! Builders for the responses and rows that reads return.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::http::Encoding;
use kv_api::{ApiResponse, Row};
use kv_core::{Blob, Item, Key, PairRef};

/// A row with only the key: as text if it is UTF-8, otherwise in base64.
#[must_use]
pub fn key(key: &Key) -> Row {
    let (key, key_encoding) = match key.text() {
        Some(text) => (text.into(), None),
        None => (BASE64_STANDARD.encode(key).into(), Some(Encoding::Base64)),
    };
    Row {
        key: Some(key),
        key_encoding,
        ..Row::default()
    }
}

/// A row whose value may still be on the disk. It is built under the state's lock, and [`loaded`] afterwards.
pub(crate) type StoredRow = (Row, Blob);

/// A row with a key, its value and its revision.
pub(crate) fn item(key: &Key, item: &Item) -> StoredRow {
    let row = Row {
        revision: Some(item.revision),
        ..self::key(key)
    };
    (row, item.value.clone())
}

/// Like [`item`], for a key from a scan.
pub(crate) fn pair(pair: PairRef<'_>) -> StoredRow {
    let row = Row {
        revision: Some(pair.modified()),
        ..key(pair.key())
    };
    (row, pair.value().clone())
}

/// The rows with their values.
pub(crate) async fn loaded(mut rows: Vec<StoredRow>) -> Vec<Row> {
    Blob::load_all(Vec::from_iter(rows.iter_mut().map(|(_, value)| value))).await;
    let row = |(row, value): StoredRow| Row {
        value: value.read().into(),
        ..row
    };
    rows.into_iter().map(row).collect()
}

/// The response to a read of one key.
pub async fn found(item: Option<Item>) -> ApiResponse {
    match item {
        Some(item) => ApiResponse {
            valid: true,
            value: item.value.load().await.into(),
            revision: Some(item.revision),
            ..ApiResponse::default()
        },
        None => ApiResponse::default(),
    }
}

/// The response to a request that timed out: it was not applied and never will be.
#[must_use]
pub fn timeout() -> ApiResponse {
    ApiResponse {
        timeout: true,
        ..ApiResponse::default()
    }
}
