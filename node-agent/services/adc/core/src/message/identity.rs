//! A client's identity: SID, CID, PID, nick and password authentication.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Serialize};
use tiger::{Digest, Tiger};
use unicase::UniCase;
use unicode_normalization::UnicodeNormalization;

/// Bytes of a Tiger hash, and so of CIDs and PIDs.
const HASH_BYTES: usize = 24;

/// Length of the password challenge (`GPA`) in bytes: the minimum that ADC allows.
pub const SALT_BYTES: usize = 24;

/// Maximum number of bytes of a nick, as in uhub.
const NICK_BYTES_MAX: usize = 64;

/// The random bytes of a password challenge (`GPA`).
pub type Salt = [u8; SALT_BYTES];

/// The text is not a valid SID, CID or PID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a valid base32 SID, CID or PID")]
pub struct ParseIdError;

/// A session id: 20 bits, written as four base32 characters. 0 means "no session".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sid(u32);

impl Sid {
    /// How many SIDs there are, [`Sid::NONE`] included.
    pub const COUNT: u32 = 1 << 20;
    /// The SID of a session that has none yet. Messages to it are for the hub.
    pub const NONE: Self = Self(0);

    /// The SID with that number; numbers roll over, and 0 is skipped.
    #[must_use]
    pub const fn from_number(number: u64) -> Self {
        // The cast cannot truncate: the remainder is below `COUNT`.
        #[expect(clippy::cast_possible_truncation, reason = "below 2^20")]
        Self((number % (Self::COUNT as u64 - 1)) as u32 + 1)
    }

    /// The four characters of the SID.
    #[must_use]
    pub fn text(self) -> [u8; 4] {
        [15, 10, 5, 0].map(|shift| ALPHABET[(self.0 >> shift) as usize & 31])
    }

    /// The 20 bits of the SID.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }
}

/// The alphabet of RFC 4648 base32.
const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

impl fmt::Display for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for shift in [15, 10, 5, 0] {
            let digit = ALPHABET[(self.0 >> shift) as usize & 31];
            write!(f, "{}", char::from(digit))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Sid {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        if text.len() != 4 {
            return Err(ParseIdError);
        }
        text.bytes().try_fold(Self(0), |sid, byte| {
            let digit = match byte {
                b'A'..=b'Z' => byte - b'A',
                b'2'..=b'7' => byte - b'2' + 26,
                _ => return Err(ParseIdError),
            };
            Ok(Self(sid.0 << 5 | u32::from(digit)))
        })
    }
}

/// A range of consecutive SIDs, allocated to one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidBlock {
    /// The number of the first SID; see [`Sid::from_number`].
    pub first: u64,
    /// How many SIDs the block has.
    pub count: u32,
}

/// A client's public id: the Tiger hash of its PID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cid(pub [u8; HASH_BYTES]);

impl Cid {
    /// The CID of the bot with this nick. The hashed text is longer than a PID, so no client can prove this CID.
    pub(crate) fn of_bot(nick: &str) -> Self {
        let hash = Tiger::new().chain_update([0; HASH_BYTES + 1]).chain_update(nick);
        Self(hash.finalize().into())
    }
}

impl fmt::Display for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE32_NOPAD.encode(&self.0))
    }
}

impl fmt::Debug for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Cid {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        hash_from(text).map(Self)
    }
}

/// A client's private id, which proves that it owns its CID. Never shown, logged, stored or forwarded.
#[derive(Clone, PartialEq, Eq)]
pub struct Pid([u8; HASH_BYTES]);

impl Pid {
    /// The PID with these bytes.
    #[must_use]
    pub const fn new(bytes: [u8; HASH_BYTES]) -> Self {
        Self(bytes)
    }

    /// The CID that this PID proves.
    #[must_use]
    pub fn cid(&self) -> Cid {
        Cid(Tiger::digest(self.0).into())
    }
}

impl fmt::Debug for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pid(secret)")
    }
}

impl FromStr for Pid {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        hash_from(text).map(Self)
    }
}

fn hash_from(text: &str) -> Result<[u8; HASH_BYTES], ParseIdError> {
    let bytes = BASE32_NOPAD.decode(text.as_bytes()).map_err(|_| ParseIdError)?;
    bytes.try_into().map_err(|_| ParseIdError)
}

/// The expected response to the `GPA` challenge: base32 of the Tiger hash of password and salt.
#[must_use]
pub fn password_answer(password: &str, salt: &Salt) -> String {
    let hash = Tiger::new().chain_update(password).chain_update(salt).finalize();
    BASE32_NOPAD.encode(&hash)
}

/// Why a nick is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NickError {
    /// The nick is empty or longer than 64 bytes.
    #[error("a nick must have 1 to 64 bytes")]
    Length,
    /// The nick begins or ends with a space, or holds a control character.
    #[error("a nick must not begin or end with a space, or contain control characters")]
    Characters,
}

/// Validates an unescaped nick.
///
/// # Errors
/// When the nick is invalid.
pub fn check_nick(nick: &str) -> Result<(), NickError> {
    if nick.is_empty() || nick.len() > NICK_BYTES_MAX {
        return Err(NickError::Length);
    }
    if nick.trim() != nick || nick.chars().any(char::is_control) {
        return Err(NickError::Characters);
    }
    Ok(())
}

/// The form in which nicks are compared: NFC, and case-folded unless `exact`.
#[must_use]
pub fn fold_nick(nick: &str, exact: bool) -> String {
    let composed: String = nick.nfc().collect();
    if exact {
        return composed;
    }
    // Normalize to NFC again, because case folding may decompose letters.
    UniCase::unicode(composed).to_folded_case().nfc().collect()
}

/// Whether a character is invisible or blank, and so could make one nick look like another.
#[must_use]
pub const fn is_invisible(character: char) -> bool {
    // Unicode's Default_Ignorable_Code_Point, blank characters in the letter category, and interlinear annotation
    // marks.
    matches!(
        character,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}'
    )
}

/// Reduces a nick to its appearance, to detect confusable nicks. Invisible characters are removed, and wide and
/// ornamental letters become ordinary ones. Case is folded unless `exact`.
#[must_use]
pub fn look_of(nick: &str, exact: bool) -> String {
    let seen: String = nick.nfkc().filter(|letter| !is_invisible(*letter)).collect();
    let words: Vec<&str> = seen.split_whitespace().collect();
    fold_nick(&words.join(" "), exact)
}
