//! Keeps arbitrary bytes in a string, for file names and map files that are not UTF-8.
//!
//! Each byte that is not part of a UTF-8 sequence becomes one of the private-use characters U+10FE80 to U+10FEFF. The
//! log and the group's configuration store such strings, so the mapping must never change.

use std::borrow::Cow;

/// The code point to which a byte is added.
const OFFSET: u32 = 0x10_FE00;

/// Converts bytes to a string without loss. Valid UTF-8 stays as it is.
#[must_use]
pub fn escape(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return text.into();
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        let invalid = chunk.invalid().iter();
        text.extend(invalid.filter_map(|byte| char::from_u32(OFFSET + u32::from(*byte))));
    }
    text.into()
}

/// The inverse of [`escape`].
#[must_use]
pub fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match escaped_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// The byte that [`escape`] turns into `character`; `None` for an ordinary character.
#[must_use]
pub fn escaped_byte(character: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(character).checked_sub(OFFSET)?).ok();
    byte.filter(|byte| !byte.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_characters_and_come_back() {
        let bytes = b"\xc3\xa4 caf\xe9 \xe2\x82\xff";
        let text = escape(bytes);
        assert_eq!(text, "ä caf\u{10fee9} \u{10fee2}\u{10fe82}\u{10feff}");
        assert_eq!(unescape(&text), bytes);
        assert_eq!(crate::printable(&text), r"ä caf\xe9 \xe2\x82\xff");
        assert_eq!(unescape("\u{10fe2f}"), "\u{10fe2f}".as_bytes(), "no slash");
    }
}
