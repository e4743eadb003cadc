//! Byte ranges: the `Range` header, and the body of a response to several ranges (RFC 9110 §14).

use std::ops::Range;

/// Maximum number of ranges in a request, as in Apache. zsync asks for 20 at a time.
const RANGES_MAX: usize = 200;

/// A part of a response body: some text, followed by bytes of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// The multipart delimiter and header fields; empty unless the response has several ranges.
    pub(crate) text: String,
    pub(crate) bytes: Range<u64>,
}

impl Part {
    /// The only part of a body that consists of these `bytes`.
    pub(super) fn only(bytes: Range<u64>) -> Vec<Self> {
        let text = String::new();
        vec![Self { text, bytes }]
    }

    pub(super) fn length(&self) -> u64 {
        self.text.len() as u64 + (self.bytes.end - self.bytes.start)
    }
}

/// The satisfiable ranges of a `Range` header, in the client's order, for a file of `size` bytes.
///
/// `None` means that the header is ignored and the whole file is sent (RFC 9110 §14.2): it is invalid, has more than
/// [`RANGES_MAX`] ranges, or asks for more bytes than the file has by repeating them (RFC 9110 §17.15).
pub(super) fn parse(header: &str, size: u64) -> Option<Vec<Range<u64>>> {
    let (unit, list) = header.split_once('=')?;
    // RFC 9110 §5.6.1.2: a list may have empty elements.
    let listed = list.split(',').map(str::trim).filter(|range| !range.is_empty());
    let listed = listed.take(RANGES_MAX + 1).map(|range| parse_one(range, size));
    let mut ranges: Vec<_> = listed.collect::<Option<_>>()?;
    if !unit.trim().eq_ignore_ascii_case("bytes") || !(1..=RANGES_MAX).contains(&ranges.len()) {
        return None;
    }
    ranges.retain(|range| !range.is_empty());
    let mut lengths = ranges.iter().map(|range| range.end - range.start);
    lengths.try_fold(size, u64::checked_sub).map(|_| ranges)
}

/// Parses one range and limits it to the file, which leaves an unsatisfiable range empty (RFC 9110 §14.1.2).
fn parse_one(range: &str, size: u64) -> Option<Range<u64>> {
    let number = |text: &str| {
        let text = text.trim();
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    match range.split_once('-')? {
        ("", from_end) => Some(size.saturating_sub(number(from_end)?)..size),
        (first, "") => Some(number(first)?.min(size)..size),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then(|| first.min(size)..last.saturating_add(1).min(size))
        }
    }
}

/// The value of `Content-Range` for a range that is not empty.
pub(super) fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}

/// Builds a `multipart/byteranges` body (RFC 9110 §14.6). The file must not contain `boundary`.
pub(super) fn multipart(ranges: Vec<Range<u64>>, size: u64, media_type: &str, boundary: &str) -> Vec<Part> {
    // zsync expects a line break before the first delimiter too.
    let parts = ranges.into_iter().map(|bytes| Part {
        text: format!(
            "\r\n--{boundary}\r\nContent-Type: {media_type}\r\nContent-Range: {}\r\n\r\n",
            content_range(&bytes, size)
        ),
        bytes,
    });
    let end = Part {
        text: format!("\r\n--{boundary}--\r\n"),
        bytes: 0..0,
    };
    parts.chain([end]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_ranges_keep_their_order_and_are_bounded() {
        assert_eq!(
            parse("bytes=5-6, ,0-1,2000-,-1", 1000),
            Some(vec![5..7, 0..2, 999..1000])
        );
        assert_eq!(parse("bytes=1000-,2000-2001", 1000), Some(Vec::new()));
        let single_bytes = |count| format!("bytes={}", "1-1,".repeat(count));
        assert_eq!(parse(&single_bytes(RANGES_MAX), 1000).unwrap().len(), RANGES_MAX);
        for ignored in [
            &single_bytes(RANGES_MAX + 1),
            "bytes=0-,0-",
            "bytes=0-1,x",
            "bytes=+1-2",
            "bytes=",
        ] {
            assert_eq!(parse(ignored, 1000), None, "{ignored}");
        }
    }
}
