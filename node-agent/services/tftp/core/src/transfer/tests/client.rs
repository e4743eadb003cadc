//! Models of real clients: how they treat unexpected blocks, and when they retransmit.

use std::time::Duration;

use crate::transfer::wire_number;

/// The client implementation that is modelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Strict RFC 1350: acknowledges the last block again, ignores older ones, and retransmits its ACK after 5 s.
    Plain,
    /// tftp-hpa: like `Plain`, but an unexpected block makes it flush its socket buffer.
    Hpa,
    /// curl: like `Plain`, but retransmits after 72 s, and restarts at block 1 on any OACK.
    Curl,
    /// GRUB: acknowledges old blocks by their own number, and retransmits only its request, never an ACK.
    Grub,
    /// UEFI, iPXE: acknowledges its last block on anything unexpected, and retransmits after 4 s.
    Uefi,
    /// atftp: like `Plain`, and gives up on a second OACK.
    Atftp,
    /// RFC 7440: acknowledges its last block once per gap, ignores old blocks, and retransmits after 5 s.
    Windowed,
    /// Like `Windowed`, but also acknowledges a duplicate window, and retransmits after 0.9 s.
    Hasty,
}

/// What the server sends to the client.
#[derive(Debug, Clone)]
pub(super) enum Packet {
    Oack,
    Data { number: u16, payload: Vec<u8> },
}

/// What the client sends to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientPacket {
    Request,
    Ack(u16),
}

/// The byte of the file at an offset.
pub(super) fn content(offset: u64) -> u8 {
    (offset.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8
}

/// One client that downloads a file whose bytes are [`content`], and panics at the first wrong one.
#[derive(Debug)]
pub(super) struct Client {
    kind: Kind,
    length: u64,
    block_size: u64,
    window: u64,
    /// Blocks received in order, as the client counts them: curl starts again at 0 after an OACK.
    pub(super) block: u64,
    /// Bytes written.
    written: u64,
    /// Whether it still waits for its OACK.
    awaits_oack: bool,
    responded: bool,
    last_acked: u64,
    /// The last block before the gap for which a duplicate ACK was already sent.
    gap_acked: Option<u64>,
    retry_at: Duration,
    deaf_until: Duration,
    pub(super) timeouts: u32,
    pub(super) finished: bool,
}

impl Client {
    pub(super) fn new(kind: Kind, length: u64, block_size: u16, window: u16, has_oack: bool) -> Self {
        let mut client = Self {
            kind,
            length,
            block_size: block_size.into(),
            window: window.into(),
            block: 0,
            written: 0,
            awaits_oack: has_oack,
            responded: false,
            last_acked: 0,
            gap_acked: None,
            retry_at: Duration::ZERO,
            deaf_until: Duration::ZERO,
            timeouts: 0,
            finished: false,
        };
        client.rearm(Duration::ZERO);
        client
    }

    pub(super) fn deadline(&self) -> Duration {
        if self.finished {
            Duration::MAX
        } else {
            self.retry_at
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Duration) -> ClientPacket {
        self.timeouts += 1;
        self.rearm(now);
        if self.responded {
            self.ack(self.block)
        } else {
            ClientPacket::Request
        }
    }

    pub(super) fn receive(&mut self, packet: &Packet, now: Duration) -> Option<ClientPacket> {
        if self.finished || now < self.deaf_until {
            return None;
        }
        match packet {
            Packet::Oack => {
                assert!(
                    self.kind != Kind::Atftp || self.awaits_oack,
                    "a second OACK: atftp gives up"
                );
                if self.block > 0 && self.kind != Kind::Curl {
                    return None;
                }
                self.awaits_oack = false;
                self.responded = true;
                self.block = 0;
                self.rearm(now);
                Some(self.ack(0))
            }
            Packet::Data { number, payload } => {
                assert!(
                    !self.awaits_oack,
                    "DATA {number} before the OACK: taken for a response without options"
                );
                self.receive_data(*number, payload, now)
            }
        }
    }

    fn receive_data(&mut self, number: u16, payload: &[u8], now: Duration) -> Option<ClientPacket> {
        if number == wire_number(self.block + 1) {
            return self.accept(payload, now);
        }
        let ahead = number.wrapping_sub(wire_number(self.block));
        let is_old = ahead == 0 || ahead > 32_767;
        match self.kind {
            Kind::Plain | Kind::Hpa | Kind::Curl | Kind::Atftp => {
                if self.kind == Kind::Hpa {
                    self.deaf_until = now + Duration::from_micros(200);
                }
                (ahead == 0 && self.responded).then(|| self.ack(self.block))
            }
            Kind::Grub => (is_old && self.responded).then_some(ClientPacket::Ack(number)),
            Kind::Uefi => self.responded.then(|| self.ack(self.block)),
            Kind::Windowed | Kind::Hasty => {
                let is_due = !is_old || self.kind == Kind::Hasty;
                let complain = is_due && self.responded && self.gap_acked != Some(self.block);
                complain.then(|| {
                    self.gap_acked = Some(self.block);
                    self.ack(self.block)
                })
            }
        }
    }

    fn accept(&mut self, payload: &[u8], now: Duration) -> Option<ClientPacket> {
        let length = self.block_size.min(self.length - self.written.min(self.length));
        assert_eq!(payload.len() as u64, length, "length of block {}", self.block + 1);
        for &byte in payload {
            assert_eq!(byte, content(self.written), "byte {}", self.written);
            self.written += 1;
        }
        self.block += 1;
        self.responded = true;
        self.gap_acked = None;
        self.rearm(now);
        if length < self.block_size {
            assert_eq!(self.written, self.length);
            self.finished = true;
        }
        (self.finished || self.block - self.last_acked >= self.window).then(|| self.ack(self.block))
    }

    fn ack(&mut self, block: u64) -> ClientPacket {
        self.last_acked = block;
        ClientPacket::Ack(wire_number(block))
    }

    fn rearm(&mut self, now: Duration) {
        let patience = match self.kind {
            Kind::Curl => Duration::from_secs(72),
            Kind::Uefi => Duration::from_secs(4),
            Kind::Hasty => Duration::from_millis(900),
            Kind::Grub if self.responded => return self.retry_at = Duration::MAX,
            _ => Duration::from_secs(5),
        };
        self.retry_at = now + patience;
    }
}
