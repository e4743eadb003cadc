//! Reconstructs a machine's TFTP download from its growing packet capture (a pcap file).

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};

use crate::wire::{Packet, decode, unwrap_block};

/// Sizes of the pcap file header and of each packet header (seconds, microseconds, captured length, original length).
const FILE_HEAD: u64 = 24;
const PACKET_HEAD: usize = 16;
/// Length of the headers before a datagram: Ethernet, IPv4 without options, UDP.
const HEADERS: usize = 14 + 20 + 8;
/// UDP port that TFTP requests are sent to.
const TFTP: u16 = 69;

/// What was seen of one download so far.
pub(super) struct Download {
    /// The file's name, without a leading slash.
    pub(super) name: &'static str,
    content: Vec<u8>,
    record: PathBuf,
    read: u64,
    /// Source port of the machine's last request for the file.
    port: Option<u16>,
    /// The options that were granted.
    granted: BTreeMap<String, String>,
    blocks: u64,
    /// The first block whose content differs from the file.
    wrong: Option<u64>,
    heard: Duration,
    /// The longest time between two new blocks.
    pub(super) longest_pause: Duration,
}

impl fmt::Debug for Download {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            granted,
            blocks,
            wrong,
            longest_pause,
            ..
        } = self;
        write!(
            formatter,
            "{name}: {blocks} blocks with {granted:?}, wrong block {wrong:?}, longest pause {longest_pause:?}"
        )
    }
}

impl Download {
    pub(super) fn new(name: &'static str, content: Vec<u8>, record: PathBuf) -> Self {
        Self {
            name,
            content,
            record,
            read: FILE_HEAD,
            port: None,
            granted: BTreeMap::new(),
            blocks: 0,
            wrong: None,
            heard: Duration::ZERO,
            longest_pause: Duration::ZERO,
        }
    }

    fn bytes(&self) -> u64 {
        self.blocks * self.block_bytes() as u64
    }

    /// Whether half of the file has arrived.
    pub(super) fn has_half(&self) -> bool {
        self.bytes() >= self.content.len() as u64 / 2
    }

    fn block_bytes(&self) -> usize {
        let size = self.granted.get("blksize").and_then(|size| size.parse().ok());
        size.unwrap_or(512)
    }

    /// Whether all blocks have arrived, each time with the right content. A short block ends a download (RFC 1350 §6).
    pub(super) fn is_whole(&self) -> bool {
        self.wrong.is_none() && self.bytes() > self.content.len() as u64
    }

    /// Reads what was recorded since the last call, and compares it with the file's content.
    pub(super) fn follow(&mut self) -> anyhow::Result<()> {
        let file = match File::open(&self.record) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => bail!("opening the record of the cable: {error}"),
        };
        let mut new = vec![0; 4 << 20];
        loop {
            let read = file
                .read_at(&mut new, self.read)
                .context("reading the record of the cable")?;
            let mut rest = &new[..read];
            while let Some((head, packets)) = rest.split_at_checked(PACKET_HEAD) {
                let field =
                    |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
                let Some((frame, further)) = packets.split_at_checked(field(8) as usize) else {
                    break;
                };
                let at = Duration::from_secs(field(0).into()) + Duration::from_micros(field(4).into());
                self.see(at, frame);
                rest = further;
            }
            let done = read - rest.len();
            self.read += done as u64;
            if done == 0 {
                return Ok(());
            }
        }
    }

    fn see(&mut self, at: Duration, frame: &[u8]) {
        let is_udp = frame.get(12..14) == Some(&[8, 0]) && frame.get(23) == Some(&17);
        let (Some(headers), true) = (frame.get(..HEADERS), is_udp) else {
            return;
        };
        let port = |at: usize| u16::from_be_bytes([headers[at], headers[at + 1]]);
        let (source, target, length) = (port(34), port(36), usize::from(port(38)));
        // Short frames are padded at the end, so the length in the UDP header counts.
        let Some(datagram) = frame.get(HEADERS..HEADERS - 8 + length) else {
            return;
        };
        let to_machine = Some(target) == self.port;
        match decode(datagram) {
            Ok(Packet::Request { name, .. })
                if target == TFTP
                    && Some(source) != self.port
                    && name.trim_start_matches('/') == self.name =>
            {
                (self.port, self.blocks, self.heard) = (Some(source), 0, at);
                self.wrong = None;
                self.longest_pause = Duration::ZERO;
                self.granted.clear();
            }
            Ok(Packet::Oack { options }) if to_machine => self.granted = options.into_iter().collect(),
            Ok(Packet::Data { block, bytes }) if to_machine => {
                let block = unwrap_block(block, self.blocks);
                let before = usize::try_from(block.saturating_sub(1)).unwrap_or(usize::MAX);
                let expected = self
                    .content
                    .chunks(self.block_bytes())
                    .nth(before)
                    .unwrap_or_default();
                if bytes != expected {
                    self.wrong.get_or_insert(block);
                }
                if block > self.blocks {
                    self.blocks = block;
                    self.longest_pause = self.longest_pause.max(at.saturating_sub(self.heard));
                    self.heard = at;
                }
            }
            _ => {}
        }
    }
}
