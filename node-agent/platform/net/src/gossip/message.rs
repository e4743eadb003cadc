//! The wire encoding of chitchat's messages, and limits on what this member accepts. Pure.
//!
//! ```text
//!  1 byte   number of members   for each member
//! | kind   | varint            | who | heartbeat | version | collected | ...   SYN, SYN-ACK
//! | kind   |                                                             ...   ACK
//! ```
//! A SYN and a SYN-ACK carry a digest: the members that the sender knows, and its version of their metadata. In a
//! SYN-ACK and an ACK, metadata updates follow in compressed blocks (`blocks.rs`).
//!
//! `who` is a token, or 0 followed by the full id. chitchat always writes the full id, which would be most of the
//! traffic of an idle group, so it is omitted where the receiver should know it. A receiver skips unknown tokens and
//! learns them later, because the sender periodically sends all ids.

use chitchat::{ChitchatId, Deserializable, Serializable};

use crate::gossip::blocks;
use crate::gossip::datagram::Token;

/// One member's entry in a message's digest.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DigestEntry {
    pub(crate) who: MemberRef,
    pub(crate) heartbeat: u64,
    /// Latest version of this member's metadata that the sender has.
    pub(crate) version: u64,
    /// Version up to which deleted keys have been garbage-collected.
    collected: u64,
}

#[cfg(test)]
impl DigestEntry {
    pub(crate) fn new(who: MemberRef, heartbeat: u64) -> Self {
        Self {
            who,
            heartbeat,
            version: 0,
            collected: 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MemberRef {
    Token(Token),
    Id(ChitchatId),
}

/// Converts a message from chitchat's encoding to the wire encoding. `short` returns the 4-byte token that replaces a
/// member's full id, or `None` if the full id must be sent.
pub(crate) fn pack(message: &[u8], short: impl Fn(&ChitchatId) -> Option<Token>) -> Option<Vec<u8>> {
    let (header, mut rest) = message.split_at_checked(HEADER.len())?;
    let kind = header[HEADER.len() - 1];
    let mut body = vec![kind];
    if kind == SYN || kind == SYN_ACK {
        let members = u16::deserialize(&mut rest).ok()?;
        write(members.into(), &mut body);
        for _ in 0..members {
            let id = ChitchatId::deserialize(&mut rest).ok()?;
            let token = short(&id).unwrap_or(Token::UNKNOWN);
            body.extend(token.to_bytes());
            if token == Token::UNKNOWN {
                id.serialize(&mut body);
            }
            let mut number = || u64::deserialize(&mut rest).ok();
            let (heartbeat, collected, version) = (number()?, number()?, number()?);
            for number in [heartbeat, version, collected] {
                write(number, &mut body);
            }
        }
    }
    if kind != SYN {
        blocks::to_wire(rest, &mut body)?;
    }
    Some(body)
}

/// Converts a received message to chitchat's encoding, keeping only members for which `take` returns an id. Returns
/// `None` if the message is malformed or too large.
pub(crate) fn unpack(
    body: &[u8],
    mut take: impl FnMut(&DigestEntry) -> Option<ChitchatId>,
) -> Option<Vec<u8>> {
    let (&kind, mut rest) = body.split_first()?;
    let mut message = HEADER.to_vec();
    message[HEADER.len() - 1] = kind;
    if kind == SYN || kind == SYN_ACK {
        let (mut taken, mut entries) = (0_u16, Vec::new());
        for _ in 0..read(&mut rest)? {
            let mention = read_mention(&mut rest)?;
            let Some(id) = take(&mention) else { continue };
            taken = taken.checked_add(1)?;
            id.serialize(&mut entries);
            for number in [mention.heartbeat, mention.collected, mention.version] {
                number.serialize(&mut entries);
            }
        }
        taken.serialize(&mut message);
        message.extend(entries);
    }
    match kind {
        // chitchat's cluster id is empty, because the group's name is part of the authentication key.
        SYN => "".serialize(&mut message),
        _ => blocks::from_wire(rest, &mut message)?,
    }
    Some(message)
}

fn read_mention(rest: &mut &[u8]) -> Option<DigestEntry> {
    let token = Token::from_bytes(Deserializable::deserialize(rest).ok()?);
    let who = if token == Token::UNKNOWN {
        MemberRef::Id(ChitchatId::deserialize(rest).ok()?)
    } else {
        MemberRef::Token(token)
    };
    Some(DigestEntry {
        who,
        heartbeat: read(rest)?,
        version: read(rest)?,
        collected: read(rest)?,
    })
}

/// Writes a varint: seven bits per byte, lowest first, with the high bit set if more bytes follow.
fn write(mut number: u64, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

fn read(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Header of every chitchat message. The last byte is the message kind.
const HEADER: [u8; 4] = [0x53, 0xb0, 0, 0];
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;

#[cfg(test)]
mod tests {
    use chitchat::ChitchatMessage;

    use super::*;

    const ACK: u8 = 2;

    fn id(name: &str) -> ChitchatId {
        ChitchatId::new(name, 7, ([10, 0, 0, 1], 9300).into())
    }

    /// Builds a message in chitchat's encoding whose digest lists these members.
    fn message(kind: u8, names: &[&str], rest: &[u8]) -> Vec<u8> {
        let mut message = vec![0x53, 0xb0, 0, kind];
        u16::try_from(names.len()).unwrap().serialize(&mut message);
        for (name, number) in names.iter().zip(1..) {
            id(name).serialize(&mut message);
            for value in [number * 1000, 0, number * 10] {
                u64::serialize(&value, &mut message);
            }
        }
        message.extend(rest);
        message
    }

    fn syn(names: &[&str]) -> Vec<u8> {
        message(SYN, names, &[0, 0])
    }

    /// Accepts any member by its full id, and only `a` by its token.
    fn take(mention: &DigestEntry) -> Option<ChitchatId> {
        match &mention.who {
            MemberRef::Id(id) => Some(id.clone()),
            MemberRef::Token(token) => Some(id("a")).filter(|id| Token::of(id) == *token),
        }
    }

    #[test]
    fn messages_arrive_as_chitchat_wrote_them() {
        let syn_ack = message(SYN_ACK, &["a", "b"], &[0]);
        for message in [syn(&["a", "b"]), syn(&[]), syn_ack, vec![0x53, 0xb0, 0, ACK, 0]] {
            let read = ChitchatMessage::deserialize(&mut &message[..]).unwrap();
            assert_eq!(read.serialize_to_vec(), message, "this is chitchat's format");
            for short in [false, true] {
                let short = |id: &ChitchatId| (short && &*id.node_id == "a").then(|| Token::of(id));
                let body = pack(&message, short).unwrap();
                assert_eq!(unpack(&body, take).as_ref(), Some(&message));
            }
        }
    }

    #[test]
    fn the_wire_format_stays() {
        let token = Token::from_bytes([1, 2, 3, 4]);
        let body = pack(&syn(&["a", "b"]), |id| (&*id.node_id == "a").then_some(token)).unwrap();
        let expected = [
            &[SYN, 2][..],
            &[1, 2, 3, 4, 0xe8, 0x07, 10, 0],
            &[
                0, 0, 0, 0, 1, 0, b'b', 7, 0, 0, 0, 0, 0, 0, 0, 4, 10, 0, 0, 1, 0x54, 0x24,
            ],
            &[0xd0, 0x0f, 20, 0],
        ];
        assert_eq!(body, expected.concat());
    }

    #[test]
    fn unknown_and_refused_members_are_left_out() {
        let body = pack(&syn(&["a", "b"]), |id| Some(Token::of(id))).unwrap();
        assert_eq!(unpack(&body, take), Some(syn(&["a"])));
    }

    #[test]
    fn messages_that_are_cut_off_are_refused() {
        let body = pack(&syn(&["a", "b"]), |_| None).unwrap();
        for length in 0..body.len() {
            assert_eq!(unpack(&body[..length], take), None, "{length} bytes");
        }
    }
}
