//! One running transfer on the leader: the pure machine, and what it takes to send its blocks.

use std::time::Duration;

use crate::content::BlobKey;
use crate::packet::Packet;
use crate::state::{NewSession, SessionId, SessionRecord, TransferMode};
use crate::transfer::{DownloadParams, Input, Limits, Position, ResumeState, Transfer};

/// A running transfer.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) fixed: NewSession,
    pub(crate) transfer: Transfer,
    pub(crate) blob: BlobKey,
    /// When the timer of this session is set to fire; the machine's own deadline may have moved since.
    pub(crate) scheduled: Duration,
    /// Whether the other members are to be told its position.
    pub(crate) unpublished: bool,
    /// The position that the other members were told last.
    pub(crate) published: Option<u64>,
    /// Blocks that wait for content to come from the disk: the first one, and how many.
    pub(crate) waiting: Option<(u64, u16)>,
    /// Whether content is on its way from the disk for `waiting`.
    pub(crate) loading: bool,
    /// The last chunk of content that was asked for ahead of time.
    pub(crate) ahead: u64,
    /// When this leader took the transfer on.
    pub(crate) since: Duration,
    /// Whether its client was heard at this leader's own port.
    pub(crate) is_routed_here: bool,
    /// Blocks sent by this leader.
    pub(crate) sent: u64,
    /// Set while a transfer that was taken over has not begun here; see [`Session::wake`].
    dormant: Option<Dormant>,
}

/// What is known of a transfer that was taken over.
#[derive(Clone, Copy)]
struct Dormant {
    known: ResumeState,
    limits: Limits,
    /// When it begins even if its client says nothing.
    until: Duration,
}

impl Dormant {
    fn forgotten_at(&self, since: Duration) -> Duration {
        since + self.limits.idle_max.saturating_sub(self.known.silent_for)
    }
}

impl Session {
    /// A session that was just opened.
    pub(crate) fn open(id: SessionId, fixed: NewSession, limits: Limits, now: Duration) -> Self {
        let transfer = Transfer::open(terms(&fixed), limits, now);
        Self::new(id, fixed, transfer, now)
    }

    /// A session that another leader opened. Nothing is sent before `until`, or before its
    /// client has sent something.
    pub(crate) fn resume(
        record: &SessionRecord,
        known: ResumeState,
        until: Duration,
        limits: Limits,
        now: Duration,
    ) -> Self {
        let transfer = Transfer::resume(terms(&record.fixed), limits, known, now);
        let mut session = Self::new(record.id, record.fixed.clone(), transfer, now);
        // The other members know this position as well, and need not be told.
        session.published = session.acked();
        session.dormant = Some(Dormant { known, limits, until });
        session
    }

    /// For how long nothing has come from the client.
    pub(crate) fn silent_for(&self, now: Duration) -> Duration {
        match &self.dormant {
            Some(dormant) => dormant.known.silent_for + now.saturating_sub(self.since),
            None => self.transfer.silent_for(now),
        }
    }

    /// Whether nothing is sent yet.
    pub(crate) fn is_dormant(&self) -> bool {
        self.dormant.is_some()
    }

    /// Whether nothing may be sent before the client has sent something.
    pub(crate) fn awaits_client(&self) -> bool {
        self.dormant.is_some_and(|dormant| dormant.until == Duration::MAX)
    }

    /// Begins a transfer that was taken over, because its client has sent something or its turn has come.
    pub(crate) fn wake(&mut self, now: Duration) {
        if let Some(Dormant {
            mut known, limits, ..
        }) = self.dormant.take()
        {
            known.silent_for += now.saturating_sub(self.since);
            self.transfer = Transfer::resume(terms(&self.fixed), limits, known, now);
        }
    }

    /// Handles a timer that is due. Returns whether the session has to end, because its client
    /// was silent for too long.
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

    /// When [`Session::fire`] has something to do.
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

    /// Whether this leader knows more of the client's position than it was told itself.
    pub(crate) fn has_newer_position(&self) -> bool {
        !self.transfer.is_unheard() || self.is_position_exact()
    }

    /// Whether the client has nothing beyond its position but what this leader sent.
    pub(crate) fn is_position_exact(&self) -> bool {
        self.transfer.is_position_exact()
    }

    /// The bytes of block `block` in the file: offset and length.
    pub(crate) fn extent(&self, block: u64) -> (u64, usize) {
        let size = u64::from(self.fixed.block_size);
        let offset = (block - 1) * size;
        let length = self.fixed.size.saturating_sub(offset).min(size);
        (offset, usize::try_from(length).unwrap_or(usize::MAX))
    }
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

/// Whether the OACK goes to a client like atftp, which gives up on a second one. It can be told by what it
/// does not ask for: firmware, boot loaders, curl and busybox all ask for `tsize`. Those must not wait for a
/// repeated OACK, since some never repeat anything themselves; whoever else asks for no `tsize` repeats its
/// packets as RFC 1350 §2 says.
///
/// Known gap: atftp that was told to ask for `tsize` gives up if its leader dies after it has read the ACK of
/// the OACK, but before it has told another member. The new leader then sends the OACK again.
fn is_like_atftp(oack: &[u8]) -> bool {
    matches!(Packet::decode(oack), Ok(Packet::Oack(options))
        if options.iter().all(|option| !option.name.eq_ignore_ascii_case("tsize")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::{Limits, RequestOption, negotiate};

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
        // curl, busybox, and EDK2, as captured or documented.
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
