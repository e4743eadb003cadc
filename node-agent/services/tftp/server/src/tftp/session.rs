//! One running download: the pure state machine, plus the state needed to send its blocks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tftp_core::packet::Packet;
use tftp_core::state::{NewSession, SessionId, SessionKey, TransferMode};
use tftp_core::transfer::{DownloadParams, End, Input, Limits, Position, ResumeState, Transfer};

use crate::content::BlobKey;
use crate::requests::Metrics;
use crate::requests::request_log::EndedDownload;

/// A running download.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) fixed: NewSession,
    pub(crate) transfer: Transfer,
    pub(crate) blob: BlobKey,
    /// The bytes to send instead of `blob`, for a small rendered template.
    pub(crate) inline: Option<Bytes>,
    /// When this session's timer is set to fire. The state machine's deadline may have changed since.
    pub(crate) scheduled: Duration,
    /// Whether the session's position is queued for publishing to the other members.
    pub(crate) unpublished: bool,
    /// The position that was last published.
    pub(crate) published: Option<u64>,
    /// Blocks that are waiting for content from disk: the first block and the count.
    pub(crate) waiting: Option<(u64, u16)>,
    /// Whether a chunk is being loaded for `waiting`.
    pub(crate) loading: bool,
    /// The index of the last chunk requested by read-ahead.
    pub(crate) ahead: u64,
    /// When this leader opened or resumed the download.
    pub(crate) since: Duration,
    /// Whether a packet of the client has arrived directly at this leader's port.
    pub(crate) is_routed_here: bool,
    /// Blocks sent by this leader.
    pub(crate) sent: u64,
    /// Set while a download that was inherited from the previous leader has not started sending; see [`Session::wake`].
    dormant: Option<Dormant>,
}

/// The state of a resumed download that has not started sending yet.
#[derive(Clone, Copy)]
struct Dormant {
    known: ResumeState,
    limits: Limits,
    /// When the download starts even without a packet from its client.
    until: Duration,
}

impl Dormant {
    fn forgotten_at(&self, since: Duration) -> Duration {
        since + self.limits.idle_max.saturating_sub(self.known.silent_for)
    }
}

impl Session {
    /// Creates the session for a newly opened download.
    pub(crate) fn open(id: SessionId, fixed: NewSession, limits: Limits, now: Duration) -> Self {
        let transfer = Transfer::open(terms(&fixed), limits, now);
        Self::new(id, fixed, transfer, now)
    }

    /// Resumes a session that a previous leader opened. Nothing is sent until `until`, or until the client sends a
    /// packet.
    pub(crate) fn resume(
        (id, fixed): (SessionId, NewSession),
        known: ResumeState,
        until: Duration,
        limits: Limits,
        now: Duration,
    ) -> Self {
        let transfer = Transfer::resume(terms(&fixed), limits, known, now);
        let mut session = Self::new(id, fixed, transfer, now);
        // The other members already know this position, so it need not be published.
        session.published = session.acked();
        session.dormant = Some(Dormant { known, limits, until });
        session
    }

    /// Time since the client's last packet.
    pub(crate) fn silent_for(&self, now: Duration) -> Duration {
        match &self.dormant {
            Some(dormant) => dormant.known.silent_for + now.saturating_sub(self.since),
            None => self.transfer.silent_for(now),
        }
    }

    /// Whether the download was resumed but has not started sending.
    pub(crate) fn is_dormant(&self) -> bool {
        self.dormant.is_some()
    }

    /// Whether the client must send a packet before the server may send any.
    pub(crate) fn awaits_client(&self) -> bool {
        self.dormant.is_some_and(|dormant| dormant.until == Duration::MAX)
    }

    /// Starts sending for a download that was inherited from the previous leader. Called when its client sends a
    /// packet, or its start time comes.
    pub(crate) fn wake(&mut self, now: Duration) {
        if let Some(mut dormant) = self.dormant.take() {
            dormant.known.silent_for += now.saturating_sub(self.since);
            self.transfer = Transfer::resume(terms(&self.fixed), dormant.limits, dormant.known, now);
        }
    }

    /// Handles an expired timer. Returns true if the session must end because its client has been idle for too long.
    #[must_use]
    pub(crate) fn fire(&mut self, now: Duration) -> bool {
        match &self.dormant {
            Some(dormant) if now >= dormant.forgotten_at(self.since) => return true,
            Some(dormant) if now >= dormant.until => self.wake(now),
            Some(_) => {}
            None if now >= self.transfer.deadline() => self.transfer.handle(Input::Deadline, now),
            None => {}
        }
        false
    }

    /// When [`Session::fire`] must be called next.
    pub(crate) fn deadline(&self) -> Duration {
        match &self.dormant {
            Some(dormant) => dormant.until.min(dormant.forgotten_at(self.since)),
            None => self.transfer.deadline(),
        }
    }

    fn new(id: SessionId, fixed: NewSession, transfer: Transfer, now: Duration) -> Self {
        let blob = match fixed.mode {
            TransferMode::Octet => BlobKey::Raw(fixed.content),
            TransferMode::Netascii => BlobKey::Netascii(fixed.content),
        };
        Self {
            id,
            fixed,
            transfer,
            blob,
            inline: None,
            scheduled: Duration::MAX,
            unpublished: false,
            published: None,
            waiting: None,
            loading: false,
            ahead: 0,
            since: now,
            is_routed_here: false,
            sent: 0,
            dormant: None,
        }
    }

    /// The last block that the client has acknowledged: 0 when it has only acknowledged
    /// the OACK, `None` before.
    pub(crate) fn acked(&self) -> Option<u64> {
        match self.transfer.position() {
            Position::Unheard => None,
            Position::Acked(block) => Some(block),
        }
    }

    /// Whether this leader knows the client's position better than it did when it resumed the download.
    pub(crate) fn has_newer_position(&self) -> bool {
        !self.transfer.is_unheard() || self.transfer.is_position_exact()
    }

    /// Counts and records the start of a download whose client has asked for `name`.
    pub(crate) fn report_start(&self, metrics: &Metrics, name: &str) {
        metrics.request("opened");
        metrics
            .request_log()
            .download_started(self.id.0, name, &self.fixed);
    }

    /// Counts, logs and records the end of the download.
    pub(crate) fn report_end(&self, metrics: &Metrics, end: End, now: Duration) {
        metrics.ended(end);
        metrics.request_log().download_ended(&EndedDownload {
            id: self.id.0,
            fixed: &self.fixed,
            acked: self.acked(),
            blocks_sent: self.sent,
            time: now - self.since,
            end,
        });
    }

    /// The offset and length of `block` in the file.
    pub(crate) fn extent(&self, block: u64) -> (u64, usize) {
        let size = u64::from(self.fixed.block_size);
        let offset = (block - 1) * size;
        let length = self.fixed.size.saturating_sub(offset).min(size);
        (offset, usize::try_from(length).unwrap_or(usize::MAX))
    }
}

/// The entries of `transfers` whose client has the same IP address as that of `key`.
pub(crate) fn of_client<T>(
    transfers: &BTreeMap<SessionKey, T>,
    key: SessionKey,
) -> impl Iterator<Item = (&SessionKey, &T)> {
    let from_first = transfers.range(SessionKey::first_of(key.client())..);
    from_first.take_while(move |(other, _)| other.client() == key.client())
}

fn terms(fixed: &NewSession) -> DownloadParams {
    DownloadParams {
        length: fixed.size,
        block_size: fixed.block_size,
        window_size: fixed.window_size,
        timeout: (fixed.timeout_ms > 0).then(|| Duration::from_millis(u64::from(fixed.timeout_ms))),
        has_oack: !fixed.oack.is_empty(),
        one_oack: is_like_atftp(&fixed.oack),
    }
}

/// Whether the OACK is for a client like atftp, which aborts on a second OACK. Such clients are recognized by not
/// requesting `tsize`. Firmware, boot loaders, curl and busybox all request it, and need the OACK retransmitted because
/// some of them never retransmit. Clients that omit `tsize` do retransmit, as RFC 1350 §2 requires.
///
/// Known gap: atftp configured to request `tsize` aborts if the leader fails after receiving the ACK of the OACK but
/// before publishing it. The new leader then sends the OACK again.
fn is_like_atftp(oack: &[u8]) -> bool {
    matches!(Packet::decode(oack), Ok(Packet::Oack(options))
        if options.iter().all(|option| !option.name.eq_ignore_ascii_case("tsize")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tftp_core::packet::{Limits, RequestOption, negotiate};

    #[test]
    fn clients_that_ask_for_the_size_are_not_like_atftp() {
        let oack = |options: &[(&str, &str)]| {
            let options: Vec<_> = options
                .iter()
                .map(|(name, value)| RequestOption {
                    name: (*name).to_owned(),
                    value: (*value).to_owned(),
                })
                .collect();
            let limits = Limits {
                block_size_max: 65_464,
                window_size_max: 64,
                file_len: 7,
            };
            negotiate(&options, &limits).oack.unwrap_or_default()
        };
        assert!(is_like_atftp(&oack(&[("blksize", "8192"), ("windowsize", "8")])));
        // The options that curl, busybox and EDK2 request, as captured or documented.
        assert!(!is_like_atftp(&oack(&[
            ("tsize", "0"),
            ("blksize", "512"),
            ("timeout", "6")
        ])));
        assert!(!is_like_atftp(&oack(&[("blksize", "1400"), ("TSIZE", "0")])));
        // No OACK at all.
        assert!(!is_like_atftp(&oack(&[])));
    }
}
