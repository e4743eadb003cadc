//! Authenticates gossip datagrams and protects against replay. Pure.
//!
//! ```text
//!  1 byte   4 bytes        4 bytes        4 bytes                        16 bytes
//! | form=1 | sender token | target token | number  | body (may be empty) | HMAC-SHA-256, truncated |
//! ```
//! Integers are little-endian. The key is derived from the secret and the group's name, so datagrams of other groups
//! fail authentication.
//!
//! A token identifies one incarnation of a member: it changes when the process restarts. A datagram is valid only for
//! the target's current incarnation, and only once: its sequence number must exceed all earlier ones of its sender. A
//! replay therefore fails even against a member that has just started. A sender learns the target's token from the
//! response to a datagram with a wrong token. That response has no body, so it cannot amplify traffic.

use std::collections::BTreeMap;

use chitchat::ChitchatId;
use ring::{digest, hkdf, hmac};
use subtle::ConstantTimeEq as _;

use crate::gossip::Secret;

/// Identifies one incarnation of a member: the first four bytes of a hash of its name and generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(u32);

impl Token {
    /// Placeholder for a member whose token is not known yet.
    pub(crate) const UNKNOWN: Self = Self(0);

    pub(crate) fn of(id: &ChitchatId) -> Self {
        let mut hash = digest::Context::new(&digest::SHA256);
        hash.update(&id.generation_id.to_le_bytes());
        hash.update(id.node_id.as_bytes());
        Self(number(hash.finish().as_ref(), 0).max(1))
    }

    pub(crate) fn to_bytes(self) -> [u8; 4] {
        self.0.to_le_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 4]) -> Self {
        Self(u32::from_le_bytes(bytes))
    }
}

/// Signs outgoing datagrams and verifies incoming ones.
pub(crate) struct Authenticator {
    secret: Secret,
    group: String,
    own: Token,
    /// Sequence number of the last datagram sent. At 100 datagrams a second, 32 bits last for more than a year.
    number: u32,
    senders: BTreeMap<Token, Sender>,
}

/// Replay protection state for one sender.
struct Sender {
    /// Highest sequence number accepted from this sender.
    number: u32,
    /// When this sender was last heard, as a position in the sequence of all accepted datagrams. The least recently
    /// heard sender is evicted first.
    heard: u64,
}

/// An authenticated datagram that is addressed to this member and is not a replay.
#[derive(Debug, PartialEq)]
pub(crate) struct Verified<'a> {
    pub(crate) from: Token,
    pub(crate) body: &'a [u8],
}

#[derive(Debug, PartialEq)]
pub(crate) enum Rejection {
    /// The datagram does not have our gossip format.
    Foreign,
    /// The sender uses a different secret or group name.
    Unauthenticated,
    /// The target token belongs to an earlier incarnation of this member, or the sender does not know the token yet.
    Misdirected { from: Token, wants_response: bool },
    /// The datagram is a replay, was overtaken by a newer one, or comes from this member itself.
    Replayed,
}

impl Authenticator {
    pub(crate) fn new(secret: &Secret, group: &str, own: Token) -> Self {
        Self {
            secret: secret.clone(),
            group: group.to_owned(),
            own,
            number: 0,
            senders: BTreeMap::new(),
        }
    }

    /// Derives the key each time, because the secret may rotate. That costs microseconds, a few times a second.
    fn sign(&self, secret: &[u8], bytes: &[u8]) -> hmac::Tag {
        let (key, info) = (
            hkdf::Salt::new(hkdf::HKDF_SHA256, LABEL).extract(secret),
            [self.group.as_bytes()],
        );
        let key = key
            .expand(&info, hmac::HMAC_SHA256)
            .expect("the length of one hash is never too long");
        hmac::sign(&key.into(), bytes)
    }

    /// Builds a signed datagram for the member with the token `to`.
    pub(crate) fn seal(&mut self, to: Token, body: &[u8]) -> Vec<u8> {
        self.number = self.number.saturating_add(1);
        let mut datagram = Vec::with_capacity(OVERHEAD_BYTES + body.len());
        datagram.push(FORM);
        for number in [self.own.0, to.0, self.number] {
            datagram.extend(number.to_le_bytes());
        }
        datagram.extend(body);
        let code = self.sign(&self.secret.all()[0], &datagram);
        datagram.extend(&code.as_ref()[..CODE_BYTES]);
        datagram
    }

    pub(crate) fn open<'a>(&mut self, datagram: &'a [u8]) -> Result<Verified<'a>, Rejection> {
        if datagram.len() < OVERHEAD_BYTES || datagram[0] != FORM {
            return Err(Rejection::Foreign);
        }
        let (signed, code) = datagram.split_at(datagram.len() - CODE_BYTES);
        let has_signed =
            |secret: &Vec<u8>| bool::from(self.sign(secret, signed).as_ref()[..CODE_BYTES].ct_eq(code));
        if !self.secret.all().iter().any(has_signed) {
            return Err(Rejection::Unauthenticated);
        }
        let (header, body) = signed.split_at(HEADER_BYTES);
        let [from, to] = [1, 5].map(|at| Token(number(header, at)));
        if from == self.own {
            return Err(Rejection::Replayed);
        }
        if to != self.own {
            // Never respond to a response, or two members would exchange datagrams forever.
            let is_response = to != Token::UNKNOWN && body.is_empty();
            return Err(Rejection::Misdirected {
                from,
                wants_response: !is_response,
            });
        }
        if !self.is_new(from, number(header, 9)) {
            return Err(Rejection::Replayed);
        }
        Ok(Verified { from, body })
    }

    /// Records a sequence number, and returns whether it is the highest from this sender so far.
    fn is_new(&mut self, from: Token, number: u32) -> bool {
        let heard = self.senders.values().map(|sender| sender.heard).max();
        let heard = heard.unwrap_or_default() + 1;
        if let Some(sender) = self.senders.get_mut(&from) {
            let new = number > sender.number;
            if new {
                *sender = Sender { number, heard };
            }
            return new;
        }
        if self.senders.len() == SENDERS_MAX {
            // Evict the least recently heard sender, a process that ended long ago. Replays of its datagrams are
            // harmless, because they carry only outdated heartbeats and versions.
            let oldest = self.senders.iter().min_by_key(|(_, sender)| sender.heard);
            let oldest = oldest.map(|(token, _)| *token);
            self.senders.remove(&oldest.unwrap_or_default());
        }
        self.senders.insert(from, Sender { number, heard });
        true
    }
}

fn number(bytes: &[u8], at: usize) -> u32 {
    let bytes = bytes[at..at + 4].try_into();
    u32::from_le_bytes(bytes.expect("the range has 4 bytes"))
}

/// HKDF salt that separates the gossip key from other keys derived from the same secret.
const LABEL: &[u8] = b"quorate gossip 1";

const FORM: u8 = 1;
const HEADER_BYTES: usize = 13;
const CODE_BYTES: usize = 16;

/// Bytes that the header and the HMAC add to a body.
pub(crate) const OVERHEAD_BYTES: usize = HEADER_BYTES + CODE_BYTES;

/// Maximum number of senders tracked: twice the member limit, because each restart adds a token.
const SENDERS_MAX: usize = 2 * crate::gossip::MEMBERS_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    const A: Token = Token(0xa);
    const B: Token = Token(0xb);

    fn seal(secret: &str, group: &str, own: Token) -> Authenticator {
        Authenticator::new(&Secret::new(secret), group, own)
    }

    #[test]
    fn only_members_with_the_same_secret_and_group_are_heard() {
        let datagram = seal("secret", "kv", A).seal(B, b"hello");
        let opened = seal("secret", "kv", B).open(&datagram).map(|opened| opened.body);
        assert_eq!(opened, Ok(&b"hello"[..]));
        for (secret, group) in [("other", "kv"), ("secret", "adc")] {
            let refusal = seal(secret, group, B).open(&datagram);
            assert_eq!(refusal, Err(Rejection::Unauthenticated));
        }
    }

    #[test]
    fn a_changed_byte_is_noticed_wherever_it_is() {
        let datagram = seal("secret", "kv", A).seal(B, b"hello");
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            let refusal = seal("secret", "kv", B).open(&changed).unwrap_err();
            let expected = match at {
                0 => Rejection::Foreign,
                _ => Rejection::Unauthenticated,
            };
            assert_eq!(refusal, expected, "byte {at}");
        }
        for length in 0..OVERHEAD_BYTES {
            let refusal = seal("secret", "kv", B).open(&datagram[..length]);
            assert_eq!(refusal, Err(Rejection::Foreign), "{length} bytes");
        }
    }

    #[test]
    fn a_datagram_counts_once_and_only_for_the_run_it_was_written_for() {
        let (mut a, mut b) = (seal("secret", "kv", A), seal("secret", "kv", B));
        let (first, second) = (a.seal(B, b"1"), a.seal(B, b"2"));
        assert!(b.open(&second).is_ok());
        assert_eq!(b.open(&second), Err(Rejection::Replayed));
        assert_eq!(b.open(&first), Err(Rejection::Replayed), "it was overtaken");
        assert_eq!(a.open(&second), Err(Rejection::Replayed), "its own");

        let mut restarted = seal("secret", "kv", Token(0xbb));
        let refused = Rejection::Misdirected {
            from: A,
            wants_response: true,
        };
        assert_eq!(restarted.open(&second), Err(refused));
    }

    #[test]
    fn a_wrong_token_gets_a_response_and_a_response_gets_none() {
        let (mut a, mut b) = (seal("secret", "kv", A), seal("secret", "kv", B));
        let greeting = a.seal(Token::UNKNOWN, b"");
        let Err(Rejection::Misdirected {
            from,
            wants_response: true,
        }) = b.open(&greeting)
        else {
            panic!("a greeting is answered");
        };
        let answer = b.seal(from, b"");
        assert_eq!(a.open(&answer), Ok(Verified { from: B, body: b"" }));

        let late = seal("secret", "kv", Token(0xaa)).open(&answer);
        let refused = Rejection::Misdirected {
            from: B,
            wants_response: false,
        };
        assert_eq!(late, Err(refused));
    }

    /// The expected code was computed by another implementation of HMAC and HKDF.
    #[test]
    fn the_wire_format_stays() {
        let datagram = seal("secret", "kv", A).seal(B, b"hi");
        let expected = "010a0000000b00000001000000686971417d6e690e5f390a2562d49cd66f40";
        let hex: String = datagram.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected);
    }

    #[test]
    fn as_many_senders_are_remembered_as_may_be_there() {
        let mut b = seal("secret", "kv", B);
        for sender in 0x100..0x100 + 3 * SENDERS_MAX {
            let sender = Token(sender.try_into().unwrap());
            let datagram = seal("secret", "kv", sender).seal(B, b"hello");
            assert!(b.open(&datagram).is_ok());
            assert_eq!(b.open(&datagram), Err(Rejection::Replayed));
        }
        assert_eq!(b.senders.len(), SENDERS_MAX);
    }
}
