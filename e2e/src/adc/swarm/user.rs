//! One user of the swarm: a socket, and just enough ADC to log in.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Instant;

use anyhow::Context;
use memchr::memchr;
use rustix::event::epoll::{self, EventData, EventFlags};
use socket2::{Domain, Protocol, Socket, Type};

use super::super::Identity;

/// Bytes of a SID in base32.
const SID_BYTES: usize = 4;

/// The login state of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Not connected.
    Away,
    /// Its connection is being made.
    Connecting,
    /// It has sent its INF, and waits for the hub to echo it.
    Identifying,
    /// It is logged in: its own INF has come.
    Normal,
}

/// What a received batch of lines means for the user's own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// Nothing of importance.
    Nothing,
    /// The connection ends, and the user may come back after so many seconds.
    Quit(u64),
}

#[derive(Debug)]
pub(super) struct User {
    identity: Identity,
    number: usize,
    socket: Option<TcpStream>,
    pub(super) tls: Option<Box<rustls::ClientConnection>>,
    pub(super) phase: Phase,
    sid: String,
    /// The incomplete last line.
    rest: Vec<u8>,
    unsent: Vec<u8>,
    pub(super) reads: bool,
    pub(super) retry_at: Option<Instant>,
}

impl User {
    pub(super) fn new(identity: Identity, number: usize) -> Self {
        Self {
            identity,
            number,
            socket: None,
            tls: None,
            phase: Phase::Away,
            sid: String::new(),
            rest: Vec::new(),
            unsent: Vec::new(),
            reads: true,
            retry_at: None,
        }
    }

    pub(super) fn sid(&self) -> &str {
        &self.sid
    }

    /// Starts connecting from this user's own loopback address.
    pub(super) fn connect(&mut self, to: SocketAddr, epoll: &OwnedFd, key: usize) -> anyhow::Result<()> {
        let socket =
            Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).context("creating a socket")?;
        socket.set_nonblocking(true).context("preparing a socket")?;
        socket.set_tcp_nodelay(true).context("preparing a socket")?;
        let from = SocketAddr::V4(SocketAddrV4::new(address(self.number), 0));
        socket
            .bind(&from.into())
            .with_context(|| format!("binding {from}"))?;
        match socket.connect(&to.into()) {
            Ok(()) => {}
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {}
            Err(error) => return Err(error).with_context(|| format!("connecting to {to}")),
        }
        let socket: TcpStream = socket.into();
        self.phase = Phase::Connecting;
        self.retry_at = None;
        self.reads = true;
        self.rest = Vec::new();
        self.unsent.clear();
        self.queue(b"HSUP ADBAS0 ADBASE ADTIGR\n")?;
        epoll::add(
            epoll,
            &socket,
            EventData::new_u64(key as u64),
            EventFlags::IN | EventFlags::OUT,
        )
        .context("watching a socket")?;
        self.socket = Some(socket);
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.socket = None;
        self.phase = Phase::Away;
        self.rest = Vec::new();
        self.unsent = Vec::new();
        self.sid.clear();
    }

    /// Updates the user's epoll interest.
    pub(super) fn watch(&self, epoll: &OwnedFd, key: usize) -> rustix::io::Result<()> {
        let Some(socket) = &self.socket else { return Ok(()) };
        let mut flags = EventFlags::empty();
        if self.reads {
            flags |= EventFlags::IN;
        }
        if !self.unsent.is_empty() {
            flags |= EventFlags::OUT;
        }
        epoll::modify(epoll, socket, EventData::new_u64(key as u64), flags)
    }

    pub(super) fn send(&mut self, line: &[u8], epoll: &OwnedFd, key: usize) -> std::io::Result<()> {
        if self.socket.is_none() {
            return Ok(());
        }
        let was_idle = self.unsent.is_empty();
        self.queue(line)?;
        if was_idle {
            self.flush()?;
            if !self.unsent.is_empty() {
                self.watch(epoll, key)?;
            }
        }
        Ok(())
    }

    pub(super) fn writable(&mut self, epoll: &OwnedFd, key: usize) -> std::io::Result<()> {
        if let Some(socket) = &self.socket
            && self.phase == Phase::Connecting
            && let Some(error) = socket.take_error()?
        {
            return Err(error);
        }
        self.flush()?;
        if self.unsent.is_empty() {
            self.watch(epoll, key)?;
        }
        Ok(())
    }

    fn queue(&mut self, line: &[u8]) -> std::io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.writer().write_all(line),
            None => self.unsent.write_all(line),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        let Some(socket) = &mut self.socket else {
            return Ok(());
        };
        if let Some(tls) = &mut self.tls {
            while tls.wants_write() {
                tls.write_tls(&mut self.unsent)?;
            }
        }
        while !self.unsent.is_empty() {
            match socket.write(&self.unsent) {
                Ok(count) => drop(self.unsent.drain(..count)),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        // Free the buffer: most users rarely send, and thousands of empty buffers add up.
        self.unsent = Vec::new();
        Ok(())
    }

    pub(super) fn read(&mut self, chunk: &mut [u8]) -> std::io::Result<usize> {
        let socket = self.socket.as_mut().ok_or(std::io::ErrorKind::WouldBlock)?;
        let Some(tls) = &mut self.tls else {
            return socket.read(chunk);
        };
        tls.read_tls(socket)?;
        tls.process_new_packets().map_err(std::io::Error::other)?;
        let read = tls.reader().read(chunk);
        if tls.wants_write() {
            self.flush()?;
        }
        read
    }

    /// Handles received data. `each` is called for every line, and replies are appended to `answers`.
    pub(super) fn take(
        &mut self,
        mut bytes: &[u8],
        answers: &mut Vec<u8>,
        each: &mut dyn FnMut(&[u8]),
    ) -> Received {
        let mut heard = Received::Nothing;
        if !self.rest.is_empty() {
            let Some(end) = memchr(b'\n', bytes) else {
                self.rest.extend_from_slice(bytes);
                return heard;
            };
            let mut line = std::mem::take(&mut self.rest);
            line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            each(&line);
            self.line(&line, answers, &mut heard);
        }
        while let Some(end) = memchr(b'\n', bytes) {
            let line = &bytes[..end];
            bytes = &bytes[end + 1..];
            each(line);
            self.line(line, answers, &mut heard);
        }
        if !bytes.is_empty() {
            self.rest = bytes.to_vec();
        }
        heard
    }

    fn line(&mut self, line: &[u8], answers: &mut Vec<u8>, heard: &mut Received) {
        match line.get(..5) {
            Some(b"BINF ") if self.phase == Phase::Identifying && self.is_own(line) => {
                self.phase = Phase::Normal
            }
            Some(b"IQUI ") if self.is_own(line) => *heard = Received::Quit(pause(line)),
            Some(b"ISID ") => {
                self.sid = String::from_utf8_lossy(&line[5..]).trim_end().to_owned();
                self.phase = Phase::Identifying;
                answers.extend_from_slice(self.inf().as_bytes());
            }
            _ => {}
        }
    }

    fn is_own(&self, line: &[u8]) -> bool {
        line.get(5..5 + SID_BYTES) == Some(self.sid.as_bytes())
    }

    /// About 160 bytes without the PID, like the INF of a usual client.
    fn inf(&self) -> String {
        let (sid, number, identity) = (&self.sid, self.number, &self.identity);
        format!(
            "BINF {sid} ID{} PD{} NIuser{number:05} SL5 FS5 SS123456789 SF1234 HN1 HR0 HO0 VEswarm\\s1.0 SUTCP4,UDP4 \
             I40.0.0.0 U41234 US1310720\n",
            identity.cid, identity.pid
        )
    }
}

/// The reconnect delay in seconds that the hub demands, or 1 if it names none.
fn pause(line: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(line);
    let value = text.split(' ').find_map(|param| param.strip_prefix("TL"));
    value.and_then(|value| value.parse().ok()).unwrap_or(1)
}

/// The address of the user number `number`: all of 127.0.0.0/8 is this machine.
fn address(number: usize) -> Ipv4Addr {
    let part = |value: usize| u8::try_from(value % 250 + 1).unwrap_or(1);
    Ipv4Addr::new(
        127,
        part(number / 62_500).saturating_add(1),
        part(number / 250),
        part(number),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_however_they_are_cut() {
        let text = b"ISUP ADBASE\nISID AAAB\nBINF AAAC NIx\nBINF AAAB NIme\nIQUI AAAB TL3 MSgo\n";
        for size in 1..text.len() {
            let mut user = User::new(Identity::of("test", 0), 0);
            let (mut lines, mut answers, mut heard) = (0, Vec::new(), Received::Nothing);
            for part in text.chunks(size) {
                if let Received::Quit(seconds) = user.take(part, &mut answers, &mut |_| lines += 1) {
                    heard = Received::Quit(seconds);
                }
            }
            assert_eq!(
                (lines, user.phase, heard),
                (5, Phase::Normal, Received::Quit(3)),
                "cut at {size}"
            );
            assert!(answers.starts_with(b"BINF AAAB ID"), "{answers:?}");
        }
    }

    #[test]
    fn users_have_addresses_of_their_own() {
        let all: std::collections::BTreeSet<_> = (0..20_000).map(address).collect();
        assert_eq!(all.len(), 20_000);
        assert!(all.iter().all(Ipv4Addr::is_loopback));
    }
}
