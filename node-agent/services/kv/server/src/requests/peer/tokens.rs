//! An edge cache's copy of its group's tokens. This is both a wire format and a stored format, so only append variants.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{decode, encode};
use crate::requests::access::TokenTable;

/// The file's magic number. A CRC-32C of the remaining bytes follows it.
const MAGIC: &[u8] = b"QRKVTOK1";

/// Whether a group requires tokens, and which ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupTokens {
    /// The group has no tokens file.
    Open,
    /// The group requires unknown tokens. Only a copy that an earlier release has stored says so.
    Unlisted,
    /// The group requires one of these tokens.
    Listed(TokenTable),
}

/// The token information that a member sends to an edge cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokensCopy {
    /// The group's tokens.
    pub tokens: GroupTokens,
    /// Members always set it. Without it, an edge cache of the previous release forwards tokens instead of their digests.
    pub is_upgraded: bool,
}

impl TokensCopy {
    /// A hash of the copy, so that an unchanged copy need not cross the WAN link.
    pub fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(encode(self)).into()
    }

    /// The contents of the file in which an edge cache stores the copy.
    pub fn to_file(&self) -> Vec<u8> {
        let body = encode(self);
        [MAGIC, &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// The inverse of [`TokensCopy::to_file`]; `None` if the bytes are damaged.
    pub fn of_file(bytes: &[u8]) -> Option<Self> {
        let (sum, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        decode(body)
            .ok()
            .filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::access::Tokens;
    use crate::requests::peer::PeerRequest;

    #[test]
    fn golden_bytes_have_no_token_and_any_damage_is_noticed() {
        let file =
            br#"{"tokens":[{"name":"app","token":"app-0123456789abcdef","access":"write","prefix":"a/"}]}"#;
        let copy = TokensCopy {
            tokens: GroupTokens::Listed(Tokens::parse(file).unwrap().table().clone()),
            is_upgraded: true,
        };
        let bytes = copy.to_file();
        let hex: String = bytes[MAGIC.len() + 4..]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let digest = "941a9ec317c38af85cb5a9beb3302bae773f1571d9310666cd173e3eb4fa4d7c";
        assert_eq!(hex, format!("020103617070{digest}0102612fcb8e9df2cadbb3b9a10101"));
        assert_eq!(TokensCopy::of_file(&bytes), Some(copy));
        for place in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[place] ^= 2;
            assert_eq!(TokensCopy::of_file(&damaged), None);
            assert_eq!(TokensCopy::of_file(&bytes[..place]), None);
        }
        let (group, known, wait) = (7, None, true);
        assert_eq!(
            &encode(&PeerRequest::Tokens { group, known, wait })[..],
            b"\x08\x07\0\x01"
        );
    }
}
