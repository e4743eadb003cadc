//! TFTP option negotiation on the server side (RFC 2347, 2348, 2349, 7440).

use super::{RequestOption, encode_oack};

/// Bytes of a block unless another size was negotiated (RFC 1350 §2).
const BLOCK_SIZE_DEFAULT: u16 = 512;
/// The smallest `blksize` (RFC 2348).
const BLOCK_SIZE_MIN: u16 = 8;
/// The largest `blksize` (RFC 2348).
const BLOCK_SIZE_MAX: u16 = 65_464;
/// The largest `windowsize`. A window must be small relative to the 16-bit block numbers, or ACKs become ambiguous.
const WINDOW_SIZE_MAX: u16 = 8_192;

/// The server's limits for option negotiation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The largest block size in bytes, clamped to 8..=65,464.
    pub block_size_max: u16,
    /// The largest window in blocks, clamped to 1..=8,192.
    pub window_size_max: u16,
    /// The value for `tsize`: the file's size on the wire (after netascii conversion), or the size that an uploading
    /// client declared.
    pub file_len: u64,
}

/// The negotiated options of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Negotiated {
    /// The negotiated block size in bytes. Only the last block is shorter.
    pub block_size: u16,
    /// Number of blocks that may be in flight.
    pub window_size: u16,
    /// The retransmission timeout that the client requested, in seconds.
    pub timeout: Option<u8>,
    /// The encoded OACK, or `None` if no option was granted. The first response is then DATA 1, or ACK 0 for an upload.
    pub oack: Option<Vec<u8>>,
}

/// Decides which options of a request to grant.
///
/// Unknown and invalid options are omitted from the OACK instead of causing an error, as RFC 2347 allows, so such a
/// client still gets its file with the defaults. The OACK never contains an option that the client did not request.
pub fn negotiate(options: &[RequestOption], limits: &Limits) -> Negotiated {
    let mut negotiated = Negotiated {
        block_size: BLOCK_SIZE_DEFAULT,
        window_size: 1,
        timeout: None,
        oack: None,
    };
    let mut granted = Vec::new();
    for option in options {
        let Some(wish) = number(&option.value) else {
            continue;
        };
        let capped = |min: u16, max: u16| u16::try_from(wish).unwrap_or(u16::MAX).min(max.max(min));
        let value = match (option.name.to_ascii_lowercase().as_str(), u8::try_from(wish)) {
            // RFC 2348: the reply may be smaller than the request, never larger.
            ("blksize", _) if wish >= u64::from(BLOCK_SIZE_MIN) => {
                negotiated.block_size = capped(BLOCK_SIZE_MIN, limits.block_size_max.min(BLOCK_SIZE_MAX));
                negotiated.block_size.to_string()
            }
            // RFC 7440 §3: here too, the reply may be smaller than the request, never larger.
            ("windowsize", _) if wish > 0 => {
                negotiated.window_size = capped(1, limits.window_size_max.min(WINDOW_SIZE_MAX));
                negotiated.window_size.to_string()
            }
            // RFC 2349: the reply must equal the request, so echo the value verbatim.
            ("timeout", Ok(seconds @ 1..)) => {
                negotiated.timeout = Some(seconds);
                option.value.clone()
            }
            // RFC 2349: the request has 0 and the reply has the size. Omit a size of 0, which curl treats as an error.
            ("tsize", _) if limits.file_len > 0 => limits.file_len.to_string(),
            _ => continue,
        };
        let name = option.name.clone();
        granted.push(RequestOption { name, value });
    }
    if !granted.is_empty() {
        negotiated.oack = Some(encode_oack(&granted));
    }
    negotiated
}

/// The file size that a write request declares in `tsize` (RFC 2349), or 0 if it declares none.
pub fn transfer_size(options: &[RequestOption]) -> u64 {
    let named = |option: &&RequestOption| option.name.eq_ignore_ascii_case("tsize");
    let option = options.iter().find(named);
    option.and_then(|option| number(&option.value)).unwrap_or(0)
}

/// Parses a string of decimal digits, saturating at `u64::MAX`.
fn number(value: &str) -> Option<u64> {
    if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(value.parse().unwrap_or(u64::MAX))
}
