//! Splits a caller's copy of a server log into lines: digests for the Raft log, and the new lines for the response.

use sha2::{Digest, Sha256};

use hyper::StatusCode;
use kv_api::{Refusal, Value};

/// Maximum number of lines in a copy of a log.
pub(crate) const LINES_MAX: usize = 131_072;

/// The part of a caller's copy of a log from which lines are extracted. If `whole` is set, an unterminated last line is
/// left out.
#[must_use]
pub fn considered(copy: &[u8], whole: bool) -> &[u8] {
    let end = match copy.iter().rposition(|byte| *byte == b'\n') {
        _ if !whole => copy.len(),
        Some(last) => last + 1,
        None => 0,
    };
    &copy[..end]
}

/// The copy, unless it has more than [`LINES_MAX`] lines.
pub(super) fn bounded(copy: &[u8]) -> Result<&[u8], Refusal> {
    if copy
        .split_inclusive(|byte| *byte == b'\n')
        .nth(LINES_MAX)
        .is_none()
    {
        return Ok(copy);
    }
    let sentence = format!("the copy has more than {LINES_MAX} lines: send a part of it, with its position");
    Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, sentence))
}

/// The digests of the lines, 8 bytes each. They exclude the newline, so an unterminated last line keeps its digest once
/// it is terminated.
///
/// # Errors
/// If the copy has too many lines.
pub fn digests(copy: &[u8]) -> Result<Value, Refusal> {
    let mut digests = Vec::new();
    for line in bounded(copy)?.split_inclusive(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        digests.extend_from_slice(&Sha256::digest(line)[..8]);
    }
    Ok(Value::from(&digests[..]))
}

/// The rest of a copy of a log after its first `lines` lines.
#[must_use]
pub fn suffix(copy: &[u8], lines: u64) -> &[u8] {
    let lines = usize::try_from(lines).unwrap_or(usize::MAX);
    let bytes: usize = copy
        .split_inclusive(|byte| *byte == b'\n')
        .take(lines)
        .map(<[u8]>::len)
        .sum();
    &copy[bytes..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_lines() {
        assert_eq!(digests(b"").unwrap().as_ref(), b"");
        assert_eq!(digests(b"a").unwrap(), digests(b"a\n").unwrap());
        assert_eq!(digests(b"a\n\nb").unwrap().as_ref().len(), 24);
        // The first 8 bytes of the SHA-256 of "abc" (the example in FIPS 180-4).
        let abc = [0xba, 0x78, 0x16, 0xbf, 0x8f, 0x01, 0xcf, 0xea];
        assert_eq!(digests(b"abc\n").unwrap().as_ref(), abc);
        assert_eq!(
            digests(&[b'\n'; LINES_MAX]).unwrap().as_ref().len(),
            8 * LINES_MAX
        );
        assert!(digests(&[b'\n'; LINES_MAX + 1]).is_err());
    }

    #[test]
    fn suffix_is_cut_at_lines() {
        assert_eq!(suffix(b"a\nb\nc", 0), b"a\nb\nc");
        assert_eq!(suffix(b"a\nb\nc", 2), b"c");
        assert_eq!(suffix(b"a\nb\nc", 3), b"");
        assert_eq!(suffix(b"a\nb\nc", 9), b"");
        assert_eq!(considered(b"a\nb", true), b"a\n");
        assert_eq!(considered(b"a\nb", false), b"a\nb");
        assert_eq!(considered(b"b", true), b"");
    }
}
