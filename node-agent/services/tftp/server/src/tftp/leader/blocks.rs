//! Builds and sends DATA packets, and loads the content for them from disk.

use std::ops::Range;

use futures::FutureExt as _;
use tftp_core::packet::{DATA_HEADER_BYTES, data_header};
use tftp_core::state::{SessionId, SessionKey};
use tftp_core::transfer::wire_number;
use tracing::warn;

use super::{Done, Leader};
use crate::content::{CHUNK_BYTES, ContentError, ContentStore};
use crate::tftp::session::Session;

/// Consecutive DATA packets of one download, laid out in one buffer for a segmented send.
#[derive(Default)]
pub(super) struct Packets {
    bytes: Vec<u8>,
    session: Option<SessionId>,
    blocks: Range<u64>,
}

impl Packets {
    /// Builds the packets for `blocks`, unless the buffer already holds them. Stops at the first chunk that is not
    /// cached, and returns its index.
    fn fill(&mut self, store: &ContentStore, session: &Session, blocks: Range<u64>) -> Option<u64> {
        if self.session == Some(session.id) && self.blocks == blocks {
            return None;
        }
        self.bytes.clear();
        (self.session, self.blocks) = (Some(session.id), blocks.start..blocks.start);
        for block in blocks {
            let (offset, length) = session.extent(block);
            let header_at = self.bytes.len();
            self.bytes.extend_from_slice(&data_header(wire_number(block)));
            if let Some(inline) = &session.inline {
                let rest = usize::try_from(offset)
                    .ok()
                    .and_then(|offset| inline.get(offset..));
                self.bytes.extend(rest.unwrap_or_default().iter().take(length));
            } else if let Err(chunk) = store.append_to(&session.blob, offset, length, &mut self.bytes) {
                self.bytes.truncate(header_at);
                return Some(chunk);
            }
            self.blocks.end += 1;
        }
        None
    }
}

impl Leader {
    /// Sends `count` blocks from `first` on, batched with UDP GSO where the kernel supports it. If a chunk is not
    /// cached, stops there and loads it.
    pub(super) fn send_data(&mut self, key: SessionKey, first: u64, count: u16) {
        let Some(session) = self.sessions.get_mut(&key) else {
            return;
        };
        let segment = DATA_HEADER_BYTES + usize::from(session.fixed.block_size);
        let segments_max = self.egress.socket.segments_max(segment) as u64;
        let end = first + u64::from(count);
        let mut next = first;
        session.waiting = None;
        let store = &self.context.options.store;
        let is_alone = self.packets.session == Some(session.id);
        while next < end {
            let start = next;
            let missing = self
                .packets
                .fill(store, session, start..end.min(start + segments_max));
            next = self.packets.blocks.end;
            if next > start {
                self.egress.send(key, &self.packets.bytes, segment);
                let headers = (next - start) * DATA_HEADER_BYTES as u64;
                self.metrics
                    .sent(next - start, self.packets.bytes.len() as u64 - headers);
                session.sent += next - start;
            }
            if let Some(chunk) = missing {
                #[expect(clippy::cast_possible_truncation, reason = "not more than count")]
                let rest = (end - next) as u16;
                session.waiting = Some((next, rest));
                return self.load(key, chunk);
            }
        }
        if is_alone {
            // Prepare the next packets while the client reads the ones just sent. With several downloads that would be
            // wasted work, because they share one buffer.
            self.packets
                .fill(store, session, end..end + segments_max.min(count.into()));
        }
        self.load_ahead(key, end - 1);
    }

    /// Loads the chunk that a session's pending blocks need: from disk, from a peer, or by netascii conversion.
    fn load(&mut self, key: SessionKey, chunk: u64) {
        let Some(session) = self.sessions.get_mut(&key).filter(|session| !session.loading) else {
            return;
        };
        session.loading = true;
        let (blob, context) = (session.blob, self.context.clone());
        self.start_job(async move {
            let (store, files) = (&context.options.store, &context.options.files);
            let loaded = match store.load(&blob, chunk).await {
                Err(ContentError::Missing(content)) => match files.ensure(content).await {
                    Ok(_) => store.load(&blob, chunk).await,
                    Err(_) => Err(ContentError::Missing(content)),
                },
                loaded => loaded,
            };
            Done::Loaded(key, loaded.map(drop))
        });
    }

    /// Read-ahead: loads the next chunk before it is needed.
    fn load_ahead(&mut self, key: SessionKey, block: u64) {
        let Some(session) = self.sessions.get_mut(&key) else {
            return;
        };
        let (offset, _) = session.extent(block);
        let ahead = offset / CHUNK_BYTES + 1;
        if session.ahead >= ahead || ahead * CHUNK_BYTES >= session.fixed.size {
            return;
        }
        session.ahead = ahead;
        let (blob, store) = (session.blob, self.context.options.store.clone());
        if store.chunk(&blob, ahead).is_none() {
            // Ignore errors here. They are reported when the chunk is actually needed.
            self.start_job(async move { store.load(&blob, ahead).await }.map(|_| Done::Nothing));
        }
    }

    pub(super) fn finish_load(&mut self, key: SessionKey, loaded: Result<(), ContentError>) {
        let Some(session) = self.sessions.get_mut(&key) else {
            return;
        };
        session.loading = false;
        match loaded {
            Ok(()) => {
                if let Some((first, count)) = session.waiting.take() {
                    self.send_data(key, first, count);
                }
            }
            // The transfer's timer retries, and its limits end the transfer if the content stays unavailable.
            Err(error) => {
                warn!(peer = %key.peer(), %error, "a file's content could not be read for a download; retrying")
            }
        }
    }
}
