//! Encodes and decodes TFTP packets (RFC 1350, 2347, 2348, 2349, 7440).
//!
//! Pure, and never panics on any input. [`DecodeError::error_code`] says how a server should respond to a malformed
//! packet.

mod options;

use thiserror::Error;

pub use options::{Limits, Negotiated, negotiate, transfer_size};

/// Maximum size of a request. RFC 2347 allows 512 octets, but some firmware pads its requests or uses long paths, and
/// accepting more is harmless.
pub const REQUEST_BYTES_MAX: usize = 1024;

/// Maximum length of the message in an outgoing ERROR. It fits on a terminal line and limits traffic amplification.
pub const ERROR_MESSAGE_BYTES_MAX: usize = 100;

/// Size of the DATA header in bytes.
pub const DATA_HEADER_BYTES: usize = 4;
/// The mode of the request with which members check that the leader's port is reachable. The leader responds with an
/// ERROR, and does not log or count the request.
pub const PROBE_MODE: &str = "quorate-probe";
/// The text of the response to a probe. ProxyDHCP sends it for a datagram that holds only [`PROBE_MODE`].
pub const PROBE_RESPONSE: &str = "reachable";

const READ_REQUEST: u8 = 1;
const WRITE_REQUEST: u8 = 2;
const DATA: u8 = 3;
const ACK: u8 = 4;
const ERROR: u8 = 5;
const OACK: u8 = 6;

/// A decoded TFTP packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    /// RRQ or WRQ.
    Request(Request),
    /// DATA: a block of the file.
    Data {
        /// The block number modulo 65,536.
        block: u16,
        /// The block's data. Only the last block is shorter than the block size.
        payload: &'a [u8],
    },
    /// ACK: the number of the last block received in order, modulo 65,536.
    Ack(u16),
    /// ERROR: the peer aborts the transfer.
    Error {
        /// The error code as sent; [`ErrorCode`] lists the known ones.
        code: u16,
        /// The human-readable message. Invalid UTF-8 is replaced.
        message: String,
    },
    /// OACK: the options that the server grants.
    Oack(Vec<RequestOption>),
}

/// RRQ or WRQ (RFC 1350 §5, RFC 2347).
///
/// ```text
///  2 bytes    string  1 byte  string 1 byte   string  1 byte string  1 byte
/// | opcode  | path  |   0   | mode |   0   | option |   0  | value |   0  | ...
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Whether the peer wants to read or to write.
    pub kind: RequestKind,
    /// The path as sent: not normalised, not checked, perhaps empty. Bytes that are not UTF-8 are
    /// [escaped](base::bytes).
    pub path: String,
    /// How the bytes of the file appear on the wire.
    pub mode: Mode,
    /// The options in packet order, without duplicate names.
    pub options: Vec<RequestOption>,
}

/// The direction of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// RRQ: the client wants to receive a file.
    Read,
    /// WRQ: the client wants to send a file.
    Write,
}

/// The transfer mode (RFC 1350 §1), which is case-insensitive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// Binary data, transferred unchanged.
    Octet,
    /// Text, with the line ends of a network virtual terminal.
    Netascii,
    /// Any other mode string, as sent. The server rejects it, also the obsolete `mail` (RFC 1123 §4.2.2.1).
    Unknown(String),
}

/// One option with its value, both as sent (RFC 2347). Names are compared without regard to case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestOption {
    /// The option name as sent, so that the OACK can echo the client's spelling.
    pub name: String,
    /// The value as sent: unvalidated, and possibly empty.
    pub value: String,
}

/// The codes of ERROR packets (RFC 1350 appendix I, RFC 2347).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum ErrorCode {
    /// None of the other codes fits: the message says what is wrong.
    NotDefined = 0,
    /// No such file.
    FileNotFound = 1,
    /// The client is not allowed to access the file.
    AccessViolation = 2,
    /// Disk full, or the file is too large.
    DiskFull = 3,
    /// Illegal TFTP operation. Beware that U-Boot retries forever after any code but 1 and 2.
    IllegalOperation = 4,
    /// No transfer belongs to this address and port.
    UnknownTransferId = 5,
    /// The file already exists.
    FileExists = 6,
    /// The options were refused (RFC 2347).
    OptionsRefused = 8,
}

/// Why a datagram is not a valid TFTP packet.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The datagram is too short to hold an opcode, or the fields that its opcode requires.
    #[error("TFTP packet of {bytes} bytes is too short")]
    TooShort {
        /// Length of the whole packet.
        bytes: usize,
    },
    /// The opcode is not defined by any supported RFC.
    #[error("TFTP opcode {opcode} is unknown")]
    UnknownOpcode {
        /// The opcode as sent.
        opcode: u16,
    },
    /// A request longer than [`REQUEST_BYTES_MAX`].
    #[error("request of {bytes} bytes is longer than {REQUEST_BYTES_MAX}")]
    RequestTooLong {
        /// Length of the whole packet.
        bytes: usize,
    },
    /// A request's path or mode lacks its terminating NUL, or an OACK option is unterminated or has no value.
    #[error("the packet's {field} is missing or does not end with a NUL")]
    Unterminated {
        /// The part of the packet that was being read.
        field: &'static str,
    },
    /// A request's mode or an OACK option is not UTF-8.
    #[error("the packet's {field} is not UTF-8")]
    NotUtf8 {
        /// The part of the packet that was being read.
        field: &'static str,
    },
    /// An option occurs twice, which RFC 2347 forbids.
    #[error("option {name:?} is specified twice")]
    DuplicateOption {
        /// The option's name as sent.
        name: String,
    },
    /// An OACK has this fault in its options.
    #[error(transparent)]
    InOack(Box<Self>),
}

impl DecodeError {
    /// The error code to respond with, or `None` to drop the packet.
    ///
    /// Only requests get a response. Otherwise one forged packet could start an endless exchange of ERRORs between two
    /// servers.
    pub fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::RequestTooLong { .. } | Self::Unterminated { .. } | Self::NotUtf8 { .. } => {
                Some(ErrorCode::IllegalOperation)
            }
            Self::DuplicateOption { .. } => Some(ErrorCode::OptionsRefused),
            Self::TooShort { .. } | Self::UnknownOpcode { .. } | Self::InOack(_) => None,
        }
    }
}

impl Packet<'_> {
    /// Decodes one datagram. Trailing bytes in an ACK are ignored, because some firmware pads it.
    ///
    /// # Errors
    /// When the datagram is not a valid TFTP packet.
    pub fn decode(bytes: &[u8]) -> Result<Packet<'_>, DecodeError> {
        let too_short = DecodeError::TooShort { bytes: bytes.len() };
        let Some((opcode, body)) = take_u16(bytes) else {
            return Err(too_short);
        };
        // The first byte of every opcode is 0.
        match u8::try_from(opcode).unwrap_or_default() {
            READ_REQUEST => decode_request(RequestKind::Read, body).map(Packet::Request),
            WRITE_REQUEST => decode_request(RequestKind::Write, body).map(Packet::Request),
            DATA => {
                let (block, payload) = take_u16(body).ok_or(too_short)?;
                Ok(Packet::Data { block, payload })
            }
            ACK => take_u16(body)
                .map(|(block, _)| Packet::Ack(block))
                .ok_or(too_short),
            ERROR => {
                let (code, text) = take_u16(body).ok_or(too_short)?;
                // Some clients omit the terminating NUL, so do not require it.
                let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
                Ok(Packet::Error {
                    code,
                    message: String::from_utf8_lossy(text).into_owned(),
                })
            }
            OACK => match decode_options(body, false) {
                Ok(options) => Ok(Packet::Oack(options)),
                Err(error) => Err(DecodeError::InOack(Box::new(error))),
            },
            _ => Err(DecodeError::UnknownOpcode { opcode }),
        }
    }

    /// Encodes the packet. For DATA the server uses [`data_header`] instead, to avoid copying the payload.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Packet::Request(request) => {
                let opcode = match request.kind {
                    RequestKind::Read => READ_REQUEST,
                    RequestKind::Write => WRITE_REQUEST,
                };
                let mut bytes = vec![0, opcode];
                bytes.extend(base::bytes::unescape(&request.path));
                // Decoding removes one 0xFF from the end of the path.
                if bytes.ends_with(b"\xff") {
                    bytes.push(0xff);
                }
                bytes.push(0);
                put_string(&mut bytes, request.mode.as_str());
                put_options(&mut bytes, &request.options);
                bytes
            }
            Packet::Data { block, payload } => {
                let mut bytes = data_header(*block).to_vec();
                bytes.extend_from_slice(payload);
                bytes
            }
            Packet::Ack(block) => encode_ack(*block).to_vec(),
            Packet::Error { code, message } => encode_error_bytes(*code, message),
            Packet::Oack(options) => encode_oack(options),
        }
    }
}

/// Encodes the header of a DATA packet (RFC 1350 §5).
///
/// ```text
///  2 bytes   2 bytes    0..=blksize bytes (RFC 2348; 512 unless negotiated)
/// | opcode=3 | block u16 | data ... |        shorter than blksize ends the transfer
/// ```
/// Block numbers wrap to 0 after 65,535. The RFC does not specify this, but most clients do the same.
pub fn data_header(block: u16) -> [u8; DATA_HEADER_BYTES] {
    let [high, low] = block.to_be_bytes();
    [0, DATA, high, low]
}

/// ACK of `block` (RFC 1350 §5).
pub fn encode_ack(block: u16) -> [u8; 4] {
    let [high, low] = block.to_be_bytes();
    [0, ACK, high, low]
}

/// Encodes an ERROR (RFC 1350 §5). The message is truncated to [`ERROR_MESSAGE_BYTES_MAX`] at a character boundary.
///
/// ```text
///  2 bytes    2 bytes     string  1 byte
/// | opcode=5 | code u16 | message |  0  |
/// ```
pub fn encode_error(code: ErrorCode, message: &str) -> Vec<u8> {
    encode_error_bytes(code as u16, message)
}

/// OACK (RFC 2347): the options that are granted.
///
/// ```text
///  2 bytes   string  1 byte string 1 byte
/// | opcode=6 | name |   0  | value |  0  | ...
/// ```
pub fn encode_oack(options: &[RequestOption]) -> Vec<u8> {
    let mut bytes = vec![0, OACK];
    put_options(&mut bytes, options);
    bytes
}

impl Mode {
    fn from_word(word: String) -> Self {
        if word.eq_ignore_ascii_case("octet") {
            Self::Octet
        } else if word.eq_ignore_ascii_case("netascii") {
            Self::Netascii
        } else {
            Self::Unknown(word)
        }
    }

    /// The mode string as it appears on the wire.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Octet => "octet",
            Self::Netascii => "netascii",
            Self::Unknown(word) => word,
        }
    }
}

fn decode_request(kind: RequestKind, body: &[u8]) -> Result<Request, DecodeError> {
    let bytes = body.len() + 2;
    if bytes > REQUEST_BYTES_MAX {
        return Err(DecodeError::RequestTooLong { bytes });
    }
    let (path, rest) = take_terminated(body, "path")?;
    // Old boot ROMs append the DHCP end option (0xff, RFC 2132 §3.2) to the file name.
    let path = path.strip_suffix(b"\xff").unwrap_or(path);
    let path = base::bytes::escape(path).into_owned();
    let (mode, rest) = take_string(rest, "mode")?;
    let options = decode_options(rest, true)?;
    Ok(Request {
        kind,
        path,
        mode: Mode::from_word(mode),
        options,
    })
}

/// Decodes name/value pairs to the end of the packet; trailing NULs are padding. In a request, a malformed last pair is
/// ignored like an unknown option, because firmware that sends one still needs its file.
fn decode_options(mut rest: &[u8], in_request: bool) -> Result<Vec<RequestOption>, DecodeError> {
    let mut options: Vec<RequestOption> = Vec::new();
    while rest.iter().any(|&byte| byte != 0) {
        let (name, value, after_value) = match take_option(rest) {
            Err(_) if in_request => break,
            option => option?,
        };
        // RFC 2347: an option may be specified only once, and no rule says which of two values would win.
        if options.iter().any(|known| known.name.eq_ignore_ascii_case(&name)) {
            return Err(DecodeError::DuplicateOption { name });
        }
        options.push(RequestOption { name, value });
        rest = after_value;
    }
    Ok(options)
}

fn take_option(bytes: &[u8]) -> Result<(String, String, &[u8]), DecodeError> {
    let (name, after_name) = take_string(bytes, "option name")?;
    let (value, after_value) = take_string(after_name, "option value")?;
    Ok((name, value, after_value))
}

fn take_u16(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<2>()?;
    Some((u16::from_be_bytes(*number), rest))
}

fn take_terminated<'a>(bytes: &'a [u8], field: &'static str) -> Result<(&'a [u8], &'a [u8]), DecodeError> {
    let end = bytes.iter().position(|&byte| byte == 0);
    let end = end.ok_or(DecodeError::Unterminated { field })?;
    Ok((&bytes[..end], &bytes[end + 1..]))
}

fn take_string<'a>(bytes: &'a [u8], field: &'static str) -> Result<(String, &'a [u8]), DecodeError> {
    let (string, rest) = take_terminated(bytes, field)?;
    let string = str::from_utf8(string).map_err(|_| DecodeError::NotUtf8 { field })?;
    Ok((string.to_owned(), rest))
}

fn put_string(bytes: &mut Vec<u8>, string: &str) {
    debug_assert!(!string.contains('\0'), "a NUL would end the string early");
    bytes.extend_from_slice(string.as_bytes());
    bytes.push(0);
}

fn put_options(bytes: &mut Vec<u8>, options: &[RequestOption]) {
    for option in options {
        put_string(bytes, &option.name);
        put_string(bytes, &option.value);
    }
}

fn encode_error_bytes(code: u16, message: &str) -> Vec<u8> {
    let message = message.split('\0').next().unwrap_or_default();
    let message = &message[..message.floor_char_boundary(ERROR_MESSAGE_BYTES_MAX)];
    let mut bytes = vec![0, ERROR];
    bytes.extend_from_slice(&code.to_be_bytes());
    put_string(&mut bytes, message);
    bytes
}

#[cfg(test)]
mod tests;
