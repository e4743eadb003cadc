//! Tracks a TFTP transfer from the client's point of view: progress, stalls and retransmissions.

use std::time::{Duration, Instant};

use crate::wire::{Packet, unwrap_block};

/// Shorter stalls are scheduling noise and are not recorded.
const STALL_MIN: Duration = Duration::from_millis(2);

/// A client reacts to a packet within this time. The shortest retransmission timeout, busybox's, is longer.
const ANSWERED_WITHIN: Duration = Duration::from_millis(40);

/// One client's transfer as a proxy saw it.
#[derive(Debug, Clone)]
pub struct Conversation {
    /// When the first request passed.
    pub started: Instant,
    /// When the last new DATA block passed.
    pub progress_at: Instant,
    /// Blocks that reached the client, in order.
    pub blocks: u64,
    /// Stalls of more than a few milliseconds between new blocks: the end and the length of each.
    pub silences: Vec<(Instant, Duration)>,
    /// Number of retransmission timeouts of the client: packets sent twice with nothing from the server in between.
    pub client_time_outs: u32,
    /// Number of DATA packets that the server retransmitted.
    pub server_repeats: u32,
    /// The largest distance between a retransmitted DATA block and the newest block. A correct server stays within its
    /// window; a long-deposed leader that still sends does not.
    pub farthest_repeat: u64,
    /// ERROR packets from the server.
    pub errors: Vec<(u16, String)>,
    last_from_client: Vec<u8>,
    /// When the server's last packet passed, if the client has sent nothing since.
    unanswered: Option<Instant>,
    excuse: Option<Duplicates>,
}

/// Duplicate packets from the server. A client may react to each by resending its last packet, which does not count as
/// a timeout. (A server that reacts to those in turn sends everything twice from then on: RFC 1123 section 4.2.3.1.)
#[derive(Debug, Clone, Copy)]
struct Duplicates {
    blocks: u64,
    count: u32,
    until: Instant,
}

impl Conversation {
    /// A conversation that starts with a request at `now`.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            started: now,
            progress_at: now,
            blocks: 0,
            silences: Vec::new(),
            client_time_outs: 0,
            server_repeats: 0,
            farthest_repeat: 0,
            errors: Vec::new(),
            last_from_client: Vec::new(),
            unanswered: None,
            excuse: None,
        }
    }

    /// Notes a datagram from the client.
    pub fn from_client(&mut self, now: Instant, datagram: &[u8]) {
        // Some clients ignore duplicate DATA, so a retransmission long after it still counts as a timeout.
        let answers = self
            .unanswered
            .is_some_and(|spoken| spoken + ANSWERED_WITHIN >= now);
        if self.last_from_client == datagram && !answers && !self.is_excused(now) {
            self.client_time_outs += 1;
        }
        self.last_from_client.clear();
        self.last_from_client.extend_from_slice(datagram);
        self.unanswered = None;
    }

    /// Notes a packet on its way to the client.
    pub fn from_server(&mut self, now: Instant, packet: &Packet<'_>) {
        self.unanswered = Some(now);
        match packet {
            Packet::Data { block, .. } => {
                let block = unwrap_block(*block, self.blocks);
                if block == self.blocks + 1 {
                    self.blocks = block;
                    self.note_progress(now);
                } else if block <= self.blocks {
                    self.note_excuse(now);
                    self.server_repeats += 1;
                    self.farthest_repeat = self.farthest_repeat.max(self.blocks - block);
                }
            }
            Packet::Oack { .. } if self.blocks == 0 => {
                self.note_progress(now);
                self.note_excuse(now);
            }
            Packet::Error { code, message } => self.errors.push((*code, message.clone())),
            _ => {}
        }
    }

    /// The longest stall that ended after `since`, or zero if none was recorded.
    #[must_use]
    pub fn longest_silence_since(&self, since: Instant) -> Duration {
        let ended_later = self.silences.iter().filter(|(ended, _)| *ended >= since);
        ended_later.map(|(_, length)| *length).max().unwrap_or_default()
    }

    fn note_excuse(&mut self, now: Instant) {
        let earlier = self
            .excuse
            .filter(|excuse| excuse.blocks == self.blocks)
            .map_or(0, |excuse| excuse.count);
        self.excuse = Some(Duplicates {
            blocks: self.blocks,
            count: earlier + 1,
            until: now + ANSWERED_WITHIN,
        });
    }

    /// Whether the client's retransmission is a reaction to a duplicate from the server. Each duplicate accounts for
    /// one.
    fn is_excused(&mut self, now: Instant) -> bool {
        let valid = |excuse: &&mut Duplicates| excuse.count > 0 && excuse.until >= now;
        let Some(excuse) = self.excuse.as_mut().filter(valid) else {
            return false;
        };
        excuse.count -= 1;
        true
    }

    fn note_progress(&mut self, now: Instant) {
        let silence = now.duration_since(self.progress_at);
        if silence >= STALL_MIN {
            self.silences.push((now, silence));
        }
        self.progress_at = now;
    }
}

/// Summarises the transfer in one line, for the message of a failed test.
impl std::fmt::Display for Conversation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            blocks,
            client_time_outs,
            server_repeats,
            farthest_repeat,
            errors,
            ..
        } = self;
        let longest = self.longest_silence_since(self.started);
        write!(
            f,
            "{blocks} blocks, longest stall {longest:?}, {client_time_outs} client timeouts, \
             {server_repeats} server retransmissions (the farthest {farthest_repeat} blocks back), errors {errors:?}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;

    fn data(block: u16) -> Packet<'static> {
        Packet::Data { block, bytes: b"" }
    }

    #[test]
    fn stall_lasts_from_progress_to_progress() {
        let start = now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut seen = Conversation::new(start);
        seen.from_server(at(1), &data(1));
        seen.from_server(at(300), &data(1));
        seen.from_server(at(501), &data(2));
        seen.from_server(at(502), &data(3));
        assert_eq!(seen.longest_silence_since(at(100)), Duration::from_millis(500));
        assert_eq!(seen.longest_silence_since(at(502)), Duration::ZERO);
        assert_eq!((seen.blocks, seen.server_repeats), (3, 1));
    }

    #[test]
    fn timeout_is_an_unprovoked_retransmission() {
        let start = now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut seen = Conversation::new(start);
        seen.from_server(at(0), &data(1));
        seen.from_client(at(1), b"ack 1");
        seen.from_client(at(101), b"ack 1");
        assert_eq!(seen.client_time_outs, 1);
        // The server retransmits DATA 1, so the client's second and third ACK are reactions, although they are sent
        // together.
        seen.from_server(at(102), &data(1));
        seen.from_server(at(102), &data(1));
        seen.from_client(at(103), b"ack 1");
        seen.from_client(at(103), b"ack 1");
        assert_eq!(seen.client_time_outs, 1);
        seen.from_client(at(203), b"ack 1");
        assert_eq!(
            seen.client_time_outs, 2,
            "an old repeat of the server is no excuse for ever"
        );
    }
}
