//! JSON objects that end with a checksum of their own text, in the field `sha256`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

const FIELD: &str = r#","sha256":""#;

/// Encodes a struct that has at least one field.
pub(super) fn encode(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut fields = serde_json::to_string(value)?;
    fields.pop();
    Ok(format!("{fields}{FIELD}{}", ending(&fields)).into())
}

/// `None` if the text is damaged. Text without a checksum comes from an older version.
pub(super) fn decode<T: DeserializeOwned>(text: &[u8]) -> Option<T> {
    let text = str::from_utf8(text).ok()?;
    let checked = text.rsplit_once(FIELD);
    serde_json::from_str(text)
        .ok()
        .filter(|_| checked.is_none_or(|(fields, rest)| rest == ending(fields)))
}

fn ending(fields: &str) -> String {
    format!("{}\"}}", hex::encode(Sha256::digest(fields)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Entry {
        index: u64,
    }

    #[test]
    fn no_flipped_bit_gives_another_value() {
        let (value, older) = (Entry { index: 17 }, br#"{"index":17}"#);
        let text = encode(&value).unwrap();
        assert_eq!(
            [decode::<Entry>(&text).unwrap(), decode(older).unwrap()],
            [Entry { index: 17 }, Entry { index: 17 }]
        );
        for bit in 0..8 * text.len() {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode::<Entry>(&flipped).is_none_or(|read| read == value),
                "{bit}"
            );
        }
    }
}
