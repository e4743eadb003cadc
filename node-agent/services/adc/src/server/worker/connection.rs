//! One client's connection: its session, and what waits to be sent.

mod writing;

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::{
    LineReader, ProxyHeader, Sid, feature_list, proxy_header, swap_shared_sids, swap_sids,
};
use adc_core::peer::Proof;
use adc_core::session::{Input, Origin, Output, Reach, Session, selects_among};
use adc_core::state::{Event, LinkId};
use bytes::Bytes;
use operator_api::config::AdcSettings;
use tokio::time::Instant;

use super::Admitted;
use super::socket::{self, Readiness, Sockets};
use super::wire::Wire;
use crate::server::Tls;
use crate::server::accept::{Accepted, Open};
use crate::server::events::{Plain, ToHub};
use crate::server::settings::WorkerShared;

/// How long a closing connection is still read from. Closing a socket with unread bytes sends a TCP reset, which would
/// discard the last lines in flight.
const LINGER: Duration = Duration::from_secs(2);

/// Why reading from a connection failed.
pub(super) enum ReadError {
    /// The client has closed the connection, or it is broken.
    End,
    /// The bytes belong to no protocol that this port serves.
    Refused(io::Error),
}

pub(super) struct Connection {
    link: LinkId,
    stream: TcpStream,
    /// Whether the socket may have something to be read.
    is_readable: bool,
    /// Whether the client has closed its end, so that the end of the stream can be read.
    ends: bool,
    /// Whether more may be read: the session has handled what came before.
    may_read: bool,
    /// Whether the connection is queued for a write in this iteration of the worker.
    is_marked: bool,
    /// Whether the connection is queued for the next broadcast.
    is_in_broadcast: bool,
    settings: Arc<AdcSettings>,
    started: Instant,
    session: Session,
    lines: LineReader,
    /// The SID that the client was assigned, and the SID that other users know it by. `None` if they are the same.
    alias: Option<(Sid, Sid)>,
    features: Vec<[u8; 4]>,
    wire: Wire,
    /// The received part of a load balancer's PROXY header. `None` once it is complete, and for direct clients.
    header: Option<Vec<u8>>,
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    /// Bytes of lines for this user alone that were queued since the queue was last empty.
    unshared_bytes: usize,
    sent_bytes: u64,
    /// The value that `sent_bytes` will have once the compressed user list is completely sent.
    packed_until: u64,
    /// The part of the queue that is encrypted already, as TLS records.
    records: VecDeque<Bytes>,
    /// Whether the first chunk of the queue was partly sent.
    is_split: bool,
    /// Since when the socket's send buffer has been full.
    blocked: Option<Instant>,
    written: Instant,
    /// Until when a connection that is being closed is still read from.
    closing: Option<Instant>,
    /// Whether the queue is finished: its last line was taken, and the TLS `close_notify` (if any) was queued.
    is_ended: bool,
    is_shut: bool,
    _open: Open,
}

impl Connection {
    /// Adopts changed options. The limit on a line's length stays as it was.
    pub(super) fn reconfigure(&mut self, common: &WorkerShared) {
        self.settings = common.live.settings.clone();
        self.session.reconfigure(common.live.settings.clone());
    }

    pub(super) fn open(accepted: Accepted, common: &WorkerShared, sockets: &Sockets) -> io::Result<Self> {
        let (link, address) = (accepted.link, accepted.address);
        let limits = &common.live.settings.limits;
        net::front::prepare_connection(&accepted.stream, limits.keep_alive())?;
        sockets.add(link, &accepted.stream)?;
        let now = Instant::now();
        let mut session = Session::new(common.live.settings.clone(), Origin { address });
        session.set_nat(common.nat.clone());
        Ok(Self {
            link,
            stream: accepted.stream,
            is_readable: false,
            ends: false,
            may_read: true,
            is_marked: false,
            is_in_broadcast: false,
            settings: common.live.settings.clone(),
            started: now,
            session,
            lines: LineReader::new(limits.line_bytes_max.in_memory()),
            alias: None,
            features: Vec::new(),
            wire: Wire::new(common.tls.as_ref().map(Tls::config)),
            header: common.is_proxy(address).then(Vec::new),
            queue: VecDeque::new(),
            queued_bytes: 0,
            unshared_bytes: 0,
            sent_bytes: 0,
            packed_until: 0,
            records: VecDeque::new(),
            is_split: false,
            blocked: None,
            written: now,
            closing: None,
            is_ended: false,
            is_shut: false,
            _open: accepted.open,
        })
    }

    pub(super) fn is_user(&self) -> bool {
        self.session.is_normal() && self.closing.is_none()
    }

    pub(super) const fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    /// Whether the client connected to one of these addresses.
    pub(super) fn is_at(&self, addresses: &[IpAddr]) -> bool {
        let local = self.stream.local_addr();
        local.is_ok_and(|local| addresses.contains(&local.ip().to_canonical()))
    }

    /// Lets the connection send although this machine has lost the address that the client connected to.
    pub(super) fn outlive_address(&self) {
        // This needs the capability that a virtual IP needs too. Without it, the lines wait for the address.
        socket2::SockRef::from(&self.stream)
            .set_ip_transparent_v4(true)
            .ok();
    }

    /// The SID that the client was given.
    pub(super) fn sid(&self) -> Option<Sid> {
        self.session.sid()
    }

    pub(super) fn set_features(&mut self, list: &str) {
        let features = feature_list(list).filter_map(|feature| feature.as_bytes().try_into().ok());
        self.features = features.collect();
    }

    pub(super) fn is_selected(&self, selection: &str) -> bool {
        selects_among(selection, &self.features)
    }

    /// Takes in bytes from the socket: first the PROXY header if there has to be one, then lines.
    ///
    /// # Errors
    /// When they belong to no protocol that this port serves.
    fn take_in(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.closing.is_some() {
            return Ok(());
        }
        let Some(header) = &mut self.header else {
            return self.take_in_lines(bytes);
        };
        header.extend_from_slice(bytes);
        match proxy_header(header).map_err(io::Error::other)? {
            ProxyHeader::Incomplete => Ok(()),
            ProxyHeader::Complete { address, length } => {
                let rest = header.split_off(length);
                self.header = None;
                if let Some(address) = address {
                    self.session.set_address(address);
                }
                if rest.is_empty() {
                    Ok(())
                } else {
                    self.take_in_lines(&rest)
                }
            }
        }
    }

    fn take_in_lines(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut plain = Vec::new();
        self.wire.take_in(bytes, &mut plain)?;
        self.lines.push(&plain);
        Ok(())
    }

    /// Queues the connection for a write in this iteration of the worker, unless it is queued already.
    pub(super) fn mark(&mut self, dirty: &mut Vec<LinkId>) {
        if !std::mem::replace(&mut self.is_marked, true) {
            dirty.push(self.link);
        }
    }

    /// Queues the connection for the next broadcast, unless it is queued for any write already.
    pub(super) fn mark_for_broadcast(&mut self, links: &mut Vec<LinkId>) {
        if !self.is_marked && !std::mem::replace(&mut self.is_in_broadcast, true) {
            links.push(self.link);
        }
    }

    /// Records an epoll event. Returns whether a blocked socket has become writable.
    pub(super) fn hear(&mut self, news: Readiness) -> bool {
        self.is_readable |= news.is_readable;
        self.ends |= news.ends;
        let may_write = news.is_writable && self.blocked.take().is_some();
        if may_write {
            // This fails if the client has disconnected, which the next read will detect.
            socket::set_user_timeout(&self.stream, self.settings.limits.keep_alive()).ok();
        }
        may_write
    }

    /// Allows reading from the client, or stops it.
    pub(super) fn set_reading(&mut self, may_read: bool) {
        // A closing connection keeps reading, and discards the input.
        self.may_read = may_read || self.closing.is_some();
    }

    pub(super) const fn wants_to_read(&self) -> bool {
        self.is_readable && self.may_read
    }

    /// Reads from the socket once, and buffers the lines for [`Self::take_lines`]. Returns whether any bytes were read.
    ///
    /// # Errors
    /// When the client has disconnected, or speaks a protocol that this port does not serve.
    pub(super) fn read(&mut self, sockets: &mut Sockets) -> Result<bool, ReadError> {
        let (bytes, was_all) = match sockets.read(&self.stream) {
            Ok(([], _)) => return Err(ReadError::End),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(false),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.is_readable = false;
                return Ok(false);
            }
            Err(_) => return Err(ReadError::End),
        };
        // Edge-triggered epoll does not repeat an event, so keep reading until the buffer is drained or the stream
        // ends.
        self.is_readable = !was_all || self.ends;
        self.take_in(bytes).map_err(ReadError::Refused)?;
        Ok(true)
    }

    /// Handles lines that have come, until the session waits for the hub. Returns whether more may be read.
    pub(super) fn take_lines(&mut self, to_hub: &mut Vec<ToHub>) -> bool {
        while self.closing.is_none() {
            if self.session.is_waiting() {
                return false;
            }
            match self.lines.next_line() {
                Some(Ok(line)) => self.handle(Input::Line(&line), to_hub),
                Some(Err(_)) => self.handle(Input::LineTooLong, to_hub),
                None => return true,
            }
        }
        // Further input is read and discarded.
        true
    }

    /// Gives the session an input, and carries out what it asks for.
    pub(super) fn handle(&mut self, input: Input<'_>, to_hub: &mut Vec<ToHub>) {
        let now = Instant::now().duration_since(self.started);
        for output in self.session.handle(now, input) {
            self.carry_out(output, to_hub);
        }
    }

    fn carry_out(&mut self, output: Output, to_hub: &mut Vec<ToHub>) {
        let link = self.link;
        match output {
            Output::Send(line) => self.sends(line.into()),
            Output::NeedSid { offer } => to_hub.push(ToHub::NeedSid {
                link,
                offer,
                address: self.session.address(),
            }),
            Output::LookUp { nick, cid } => to_hub.push(ToHub::LookUp {
                link,
                nick,
                cid,
                address: self.session.address(),
                plain: self.plain(),
            }),
            Output::WrongPassword => to_hub.push(ToHub::WrongPassword { link }),
            Output::Claim(login) => to_hub.push(ToHub::Claim {
                link,
                login,
                plain: self.plain(),
            }),
            Output::Prove { token, udp_port } => {
                let address = self.session.address();
                let proof = Proof {
                    token,
                    address,
                    udp_port,
                };
                to_hub.push(ToHub::Prove { link, proof });
            }
            Output::Update(fields) => {
                let sid = self.real_sid();
                to_hub.push(ToHub::Event(Event::Update { sid, fields }));
            }
            Output::Say { text, third_person } => {
                let sid = self.real_sid();
                to_hub.push(ToHub::Event(Event::Say {
                    sid,
                    text,
                    third_person,
                }));
            }
            Output::Command(text) => to_hub.push(ToHub::Command {
                link,
                text,
                is_tls: self.wire.is_tls(),
                is_loopback: self.session.address().to_canonical().is_loopback(),
            }),
            Output::Relay { reach, line } => to_hub.push(self.relay(reach, line)),
            Output::Close(departure) => {
                self.close();
                to_hub.push(ToHub::Ended { link, departure });
            }
        }
    }

    /// What the hub needs to redirect the client to TLS; `None` if it uses TLS.
    fn plain(&self) -> Option<Plain> {
        (!self.wire.is_tls()).then(|| Plain {
            sid: self.real_sid(),
            hub: self.stream.local_addr().ok(),
        })
    }

    /// The SID that others know the client by.
    fn real_sid(&self) -> Sid {
        match self.alias {
            Some((_, real)) => real,
            None => self.session.sid().unwrap_or(Sid::NONE),
        }
    }

    fn relay(&self, reach: Reach, line: String) -> ToHub {
        let link = self.link;
        let Some((given, real)) = self.alias else {
            return ToHub::Relay { link, reach, line };
        };
        let swapped = |sid| if sid == given { real } else { sid };
        let reach = match reach {
            Reach::One(sid) => Reach::One(swapped(sid)),
            Reach::Echo(sid) => Reach::Echo(swapped(sid)),
            reach => reach,
        };
        let line = String::from_utf8_lossy(&swap_sids(line.as_bytes(), given, real)).into_owned();
        ToHub::Relay { link, reach, line }
    }

    pub(super) fn admit(&mut self, admitted: Admitted, to_hub: &mut Vec<ToHub>) {
        let given = self.session.sid().unwrap_or(Sid::NONE);
        self.alias = (given != admitted.sid).then_some((given, admitted.sid));
        self.set_features(&admitted.features);
        match admitted.packed {
            // Do not compress over TLS, where the compressed size would leak content. Also do not compress for a client
            // with an aliased SID, whose lines must be rewritten.
            Some(packed) if !self.wire.is_tls() && self.alias.is_none() => {
                self.sends(Bytes::from_static(b"IZON\n"));
                for chunk in packed.stream {
                    self.sends(chunk);
                }
                self.packed_until = self.sent_bytes + self.queued_bytes as u64;
                for lines in packed.rest {
                    self.sends(lines);
                }
            }
            _ => {
                for lines in admitted.list {
                    self.hub_sends(lines);
                }
            }
        }
        self.hub_sends(admitted.own);
        self.handle(Input::Admitted(admitted.class), to_hub);
        if !admitted.welcome.is_empty() {
            self.hub_sends(admitted.welcome);
        }
    }

    /// Queues lines from the hub. If other users know this client by a different SID, that SID is replaced with the one
    /// that the client was assigned.
    pub(super) fn hub_sends(&mut self, lines: Bytes) {
        let lines = match self.alias {
            Some((given, real)) => swap_shared_sids(lines, given, real),
            None => lines,
        };
        self.sends(lines);
    }

    /// Sends lines unchanged.
    pub(super) fn sends(&mut self, lines: Bytes) {
        if self.closing.is_none() && !lines.is_empty() {
            self.queued_bytes += lines.len();
            self.queue.push_back(lines);
        }
    }

    /// Closes the connection once everything is sent. Nothing more is handled or queued.
    pub(super) fn close(&mut self) {
        if self.closing.is_none() {
            self.closing = Some(Instant::now() + LINGER);
            // Further input is read and discarded.
            self.lines = LineReader::new(0);
            self.may_read = true;
        }
    }

    /// Whether a closing connection has lingered long enough, so that its socket can be closed.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.closing.is_some_and(|until| until <= now)
    }

    /// Checks the timeouts, and queues a keep-alive line on an idle connection. Returns whether there is something to
    /// write.
    pub(super) fn tick(&mut self, now: Instant, to_hub: &mut Vec<ToHub>) -> bool {
        if self.closing.is_some() {
            return false;
        }
        let is_stuck = self
            .blocked
            .is_some_and(|since| now - since > self.settings.limits.slow_reader_max());
        if is_stuck {
            self.give_up(to_hub);
            return true;
        }
        if let Some(deadline) = self.session.deadline() {
            if self.started + deadline <= now {
                self.handle(Input::Deadline, to_hub);
                return true;
            }
            return false;
        }
        if self.queue.is_empty() && now - self.written >= self.settings.limits.keep_alive() {
            self.sends(Bytes::from_static(b"\n"));
            return true;
        }
        false
    }
}
