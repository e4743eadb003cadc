//! Reads hand-edited text files (configuration, tokens, certificates), and escapes untrusted text for display.

use std::path::Path;
use std::{fs, io};

use encoding_rs::{Encoding, UTF_8};

/// Reads a hand-edited text file, and applies [`strip_bom`].
///
/// # Errors
/// When the file cannot be read.
pub fn read_text(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map(strip_bom)
}

/// Removes a byte-order mark (U+FEFF), and converts UTF-16 to UTF-8. Windows editors write both, and neither JSON nor
/// PEM allows them. Input without a byte-order mark is returned unchanged.
#[must_use]
pub fn strip_bom(mut bytes: Vec<u8>) -> Vec<u8> {
    match Encoding::for_bom(&bytes) {
        None => bytes,
        // Decoding would replace invalid bytes, which the caller's parser should report.
        Some((encoding, length)) if encoding == UTF_8 => bytes.split_off(length),
        Some((encoding, _)) => encoding.decode(&bytes).0.into_owned().into_bytes(),
    }
}

/// Text from a client, for a terminal or a page. Characters that would break the line, control the terminal or reorder
/// what follows become escapes such as `\n` and `\u{202e}`. A byte that is not UTF-8 becomes `\xff`. All
/// others stay, also the backslash.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        // Also escape the line and paragraph separators, and the characters that change text direction (Unicode
        // Standard Annex #9, section 2).
        let is_layout = matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        );
        if let Some(byte) = crate::bytes::escaped_byte(character) {
            shown.push_str(&format!("\\x{byte:02x}"));
        } else if character.is_control() || is_layout {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_windows_editors_are_skipped() {
        let text = "{\"name\": \"Käse 🧀\"}";
        let marked = format!("\u{feff}{text}");
        let wide = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for saved in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            assert_eq!(String::from_utf8(strip_bom(saved)).unwrap(), text);
        }
    }

    #[test]
    fn everything_else_is_left_as_it_is() {
        for bytes in [
            &b""[..],
            b"\xff",
            b"\xef\xbb",
            b"-----BEGIN\xe4",
            b"a\xef\xbb\xbf",
        ] {
            assert_eq!(strip_bom(bytes.to_vec()), bytes);
        }
        assert_eq!(strip_bom(b"\xef\xbb\xbfK\xe4se".to_vec()), b"K\xe4se");
        assert_eq!(strip_bom(b"\xff\xfea".to_vec()), "\u{fffd}".as_bytes());
    }
}
