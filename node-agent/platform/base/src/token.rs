//! Files that hold one secret token.

use std::path::Path;
use std::{fs, io};

use crate::strip_bom;

/// Reads a token file; see [`parse_token`].
///
/// # Errors
/// When the file cannot be read, or holds no valid token. The error names the file.
pub fn read_token(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path).map_err(|error| {
        let message = format!("reading the token file {}: {error}", path.display());
        io::Error::new(error.kind(), message)
    })?;
    parse_token(path, bytes)
}

/// Parses the content of the token file at `path`: one line of visible ASCII. Surrounding white space is ignored.
///
/// # Errors
/// When the content is empty or has other characters. The error names the file, and never quotes it.
pub fn parse_token(path: &Path, bytes: Vec<u8>) -> io::Result<String> {
    let bytes = strip_bom(bytes);
    let text = String::from_utf8_lossy(&bytes);
    let token = text.trim();
    let problem = if token.is_empty() {
        "is empty"
    } else if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        "must hold one line of visible ASCII characters"
    } else {
        return Ok(token.to_owned());
    };
    let message = format!("the token file {} {problem}", path.display());
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_of_two_lines_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        fs::write(&path, "abc\ndef\n").unwrap();
        assert!(read_token(&path).unwrap_err().to_string().contains("one line"));
    }
}
