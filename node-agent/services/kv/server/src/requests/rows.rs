//! Builders for the responses and rows that reads return.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::http::Encoding;
use kv_api::{ApiResponse, Row};
use kv_core::{Item, Key, PairRef};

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

/// A row with a key, its value and its revision.
pub(crate) fn item(key: &Key, item: &Item) -> Row {
    Row {
        value: item.value.clone(),
        revision: Some(item.revision),
        ..self::key(key)
    }
}

/// Like [`item`], for a key from a scan.
pub(crate) fn pair(pair: PairRef<'_>) -> Row {
    Row {
        value: pair.value().clone(),
        revision: Some(pair.modified()),
        ..key(pair.key())
    }
}

/// The response to a read of one key.
#[must_use]
pub fn found(item: Option<&Item>) -> ApiResponse {
    match item {
        Some(item) => ApiResponse {
            valid: true,
            value: item.value.clone(),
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
