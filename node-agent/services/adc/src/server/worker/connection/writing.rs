//! Writes a connection's send queue to its socket.

use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;

use adc_core::message::{LineBuilder, Sid};
use adc_core::state::Departure;
use bytes::{Buf as _, Bytes};
use tokio::time::Instant;

use super::super::socket;
use super::Connection;
use crate::server::events::ToHub;

/// Capacity, in chunks, that the queue of an idle connection keeps.
const QUEUE_KEPT: usize = 4;
/// Maximum number of bytes encrypted ahead of the socket. It limits the memory of a slow reader: queued plaintext is
/// shared between connections, but ciphertext is not.
const ENCRYPTED_MAX: usize = 64 << 10;
/// Seconds after which a user that read too slowly may come back.
const SLOW_RETRY_S: u64 = 30;

impl Connection {
    /// Writes as much of the send queue as the socket accepts. Returns whether the connection is still alive.
    pub(in crate::server::worker) fn write(&mut self) -> bool {
        self.is_marked = false;
        self.is_in_broadcast = false;
        if self.blocked.is_some() {
            return true;
        }
        while self.has_more() {
            let waiting = if self.wire.is_tls() {
                &self.records
            } else {
                &self.queue
            };
            match socket::write(&self.stream, waiting.iter()) {
                Ok(0) => return false,
                Ok(length) => self.sent(length),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = Some(Instant::now());
                    // The send buffer is full because the client is not reading. The client may still be alive, so
                    // switch to the timeout for slow readers.
                    socket::set_user_timeout(&self.stream, self.settings.limits.slow_reader_max()).ok();
                    return true;
                }
                Err(_) => return false,
            }
        }
        self.unshared_bytes = 0;
        // Gives back the memory that a burst of lines has taken.
        if self.queue.capacity() > QUEUE_KEPT {
            self.queue = VecDeque::new();
        }
        if self.is_ended && !std::mem::replace(&mut self.is_shut, true) {
            // Fails when the client is gone already.
            socket2::SockRef::from(&self.stream)
                .shutdown(Shutdown::Write)
                .ok();
        }
        true
    }

    /// Whether something is to be written. Over TLS, encrypts the next lines first.
    fn has_more(&mut self) -> bool {
        if self.queue.is_empty() && self.closing.is_some() && !std::mem::replace(&mut self.is_ended, true) {
            self.wire.end();
        }
        if !self.wire.is_tls() {
            return !self.queue.is_empty();
        }
        while self.records.is_empty() {
            if let Some(records) = self.wire.outgoing() {
                self.records.push_back(records);
            } else if let Some(mut lines) = self.queue.pop_front() {
                let now = lines.split_to(lines.len().min(ENCRYPTED_MAX));
                self.queued_bytes -= now.len();
                self.wire.encrypt(&now);
                self.is_split = !lines.is_empty();
                if self.is_split {
                    self.queue.push_front(lines);
                }
            } else {
                return false;
            }
        }
        true
    }

    fn sent(&mut self, length: usize) {
        self.written = Instant::now();
        if self.wire.is_tls() {
            consume(&mut self.records, length);
        } else {
            self.queued_bytes -= length;
            self.sent_bytes += length as u64;
            self.is_split = consume(&mut self.queue, length);
        }
    }

    /// Notes that so many of the queued bytes are for this user alone.
    pub(in crate::server::worker) fn count_unshared(&mut self, bytes: usize) {
        self.unshared_bytes = self.queued_bytes.min(self.unshared_bytes + bytes);
    }

    /// An upper bound of the waiting bytes that are for this user alone; 0 for a connection that is being closed.
    pub(in crate::server::worker) fn unshared_bytes(&self) -> usize {
        if self.closing.is_some() {
            0
        } else {
            self.unshared_bytes.min(self.queued_bytes)
        }
    }

    /// Whether the send queue exceeds its limit.
    pub(in crate::server::worker) fn is_too_slow(&self, queue_bytes_max: usize) -> bool {
        self.closing.is_none() && self.queued_bytes > queue_bytes_max
    }

    /// Disconnects a user that reads too slowly, and discards its send queue. Only a partly sent line is still
    /// completed.
    pub(in crate::server::worker) fn give_up(&mut self, to_hub: &mut Vec<ToHub>) {
        let text = "You read too slowly";
        // No error message can be inserted into the compressed user list.
        let is_packed = self.sent_bytes < self.packed_until;
        let begun = self.queue.pop_front().filter(|_| self.is_split && !is_packed);
        self.queue.clear();
        if let Some(begun) = begun {
            let end = begun.iter().position(|byte| *byte == b'\n');
            self.queue
                .push_back(begun.slice(..end.map_or(begun.len(), |end| end + 1)));
        }
        self.queued_bytes = self.queue.iter().map(Bytes::len).sum();
        let sid = self.session.sid().unwrap_or(Sid::NONE);
        let quit = LineBuilder::new(&format!("IQUI {sid}"))
            .named("MS", text)
            .named("TL", SLOW_RETRY_S);
        if !is_packed {
            self.sends(quit.end().into());
        }
        self.close();
        to_hub.push(ToHub::Ended {
            link: self.link,
            departure: Departure::Dropped {
                reason: "read too slowly".to_owned(),
            },
        });
    }
}

/// Removes `length` sent bytes from a queue. Returns whether its first chunk was partly sent.
fn consume(queue: &mut VecDeque<Bytes>, mut length: usize) -> bool {
    while let Some(first) = queue.front_mut() {
        if length < first.len() {
            first.advance(length);
            return length > 0;
        }
        length -= first.len();
        queue.pop_front();
    }
    false
}
