//! Builders for the responses and rows that reads return.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::http::Encoding;
use kv_api::{Answer, Row};
use kv_store::{Item, Key};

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

/// The response to a read of one key.
#[must_use]
pub fn found(item: Option<&Item>) -> Answer {
    match item {
        Some(item) => Answer {
            valid: true,
            value: item.value.clone(),
            revision: Some(item.revision),
            ..Answer::default()
        },
        None => Answer::default(),
    }
}

/// The response to a request that timed out: it was not applied and never will be.
#[must_use]
pub fn timeout() -> Answer {
    Answer {
        timeout: true,
        ..Answer::default()
    }
}
