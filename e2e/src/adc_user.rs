//! A line-level ADC client, for tests of the hub's own behaviour.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use data_encoding::BASE32_NOPAD;
use socket2::{Domain, Protocol, Socket, Type};
use tiger::{Digest, Tiger};

use crate::clock::{self, DEADLINE};

/// The identity of a user. It yields the same CID on every connection.
#[derive(Debug, Clone)]
pub struct AdcIdentity {
    /// Nick, with plain spaces; they are escaped when it is sent.
    pub nick: String,
    /// PID, the user's secret, in base32.
    pub pid: String,
    /// CID, the hash of the PID, in base32. The hub checks one against the other.
    pub cid: String,
    /// The local address that the user connects from.
    pub address: Ipv4Addr,
    /// Password of a registered user.
    pub password: Option<String>,
}

impl AdcIdentity {
    /// A user with this nick, whose PID is the hash of the nick. It connects from 127.0.0.1.
    #[must_use]
    pub fn new(nick: &str) -> Self {
        let pid = Tiger::digest(nick);
        Self {
            nick: nick.to_owned(),
            cid: BASE32_NOPAD.encode(&Tiger::digest(pid)),
            pid: BASE32_NOPAD.encode(&pid),
            address: Ipv4Addr::LOCALHOST,
            password: None,
        }
    }

    /// The same user at the address 127.0.0.`host`.
    #[must_use]
    pub fn at(mut self, host: u8) -> Self {
        self.address = Ipv4Addr::new(127, 0, 0, host);
        self
    }

    /// The same user with a password.
    #[must_use]
    pub fn with_password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }
}

/// A connection to a hub, and the lines received so far.
#[derive(Debug)]
pub struct AdcUser {
    stream: TcpStream,
    lines: BufReader<TcpStream>,
    /// The partial line that was pending when a read timed out.
    begun: String,
    /// The SID that the hub assigned; empty until then.
    pub sid: String,
    /// Fields of each user's `INF` as the hub sent them, by SID.
    pub users: BTreeMap<String, String>,
    /// Every non-empty line received.
    pub seen: Vec<String>,
}

impl AdcUser {
    /// Connects to a local hub without sending anything.
    pub fn connect(port: u16, address: Ipv4Addr) -> anyhow::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))?;
        socket
            .bind(&SocketAddr::from((address, 0)).into())
            .with_context(|| format!("binding {address}"))?;
        socket
            .connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
            .with_context(|| format!("connecting to port {port}"))?;
        Self::on(TcpStream::from(socket))
    }

    fn on(stream: TcpStream) -> anyhow::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self {
            lines: BufReader::new(stream.try_clone()?),
            stream,
            begun: String::new(),
            sid: String::new(),
            users: BTreeMap::new(),
            seen: Vec::new(),
        })
    }

    /// Connects to a local hub and logs in. Fails if the hub rejects the user.
    pub fn log_in(port: u16, who: &AdcIdentity) -> anyhow::Result<Self> {
        Self::connect(port, who.address)?
            .enter(who)
            .with_context(|| format!("logging {} in at port {port}", who.nick))
    }

    /// Logs in to a hub that may be on another machine; the system chooses the local address.
    pub fn log_in_at(hub: SocketAddr, who: &AdcIdentity) -> anyhow::Result<Self> {
        Self::connect_at(hub)?
            .enter(who)
            .with_context(|| format!("logging {} in at {hub}", who.nick))
    }

    /// Connects to a hub that may be on another machine, without sending anything.
    pub fn connect_at(hub: SocketAddr) -> anyhow::Result<Self> {
        Self::on(TcpStream::connect_timeout(&hub, DEADLINE).with_context(|| format!("connecting to {hub}"))?)
    }

    fn enter(mut self, who: &AdcIdentity) -> anyhow::Result<Self> {
        self.greet()?;
        self.identify(who)?;
        self.wait_until_in()?;
        Ok(self)
    }

    /// Sends `HSUP` and waits for the SID.
    pub fn greet(&mut self) -> anyhow::Result<()> {
        self.send("HSUP ADBASE ADTIGR")?;
        self.expect("its SID", |line| line.starts_with("ISID "))?;
        Ok(())
    }

    /// Sends the user's `INF`, and the password if it has one.
    pub fn identify(&mut self, who: &AdcIdentity) -> anyhow::Result<()> {
        let (sid, nick) = (self.sid.clone(), who.nick.replace(' ', "\\s"));
        self.send(&format!(
            "BINF {sid} ID{} PD{} NI{nick} SS1000 SF1 SL2 SUTCP4,UDP4 I40.0.0.0 U41412",
            who.cid, who.pid
        ))?;
        if let Some(password) = &who.password {
            let line = self.expect("the hub asks for the password", |line| line.starts_with("IGPA "))?;
            self.answer_challenge(&line, password)?;
        }
        Ok(())
    }

    /// Proves a password in response to this `IGPA` line.
    pub fn answer_challenge(&mut self, line: &str, password: &str) -> anyhow::Result<()> {
        let salt = BASE32_NOPAD.decode(&line.as_bytes()[5..])?;
        let answer = Tiger::new().chain_update(password).chain_update(salt).finalize();
        self.send(&format!("HPAS {}", BASE32_NOPAD.encode(&answer)))
    }

    /// Waits for this user's own `INF`, with which the hub ends a login.
    pub fn wait_until_in(&mut self) -> anyhow::Result<()> {
        let own = format!("BINF {} ", self.sid);
        let line = self.expect("its own INF", |line| line.starts_with(&own) || is_end(line))?;
        ensure!(
            line.starts_with(&own),
            "the hub says {line:?}, after {:?}",
            self.tail()
        );
        Ok(())
    }

    /// Sends one line.
    pub fn send(&mut self, line: &str) -> anyhow::Result<()> {
        self.stream
            .write_all(format!("{line}\n").as_bytes())
            .with_context(|| format!("sending {line}"))
    }

    /// Sends a chat message to all users.
    pub fn say(&mut self, text: &str) -> anyhow::Result<()> {
        let (sid, text) = (self.sid.clone(), text.replace(' ', "\\s"));
        self.send(&format!("BMSG {sid} {text}"))
    }

    /// Waits for a line.
    pub fn expect(&mut self, what: &str, wanted: impl Fn(&str) -> bool) -> anyhow::Result<String> {
        self.expect_within(DEADLINE, what, wanted)
    }

    /// Waits for a line that starts with `prefix`.
    pub fn expect_prefix(&mut self, prefix: &str) -> anyhow::Result<String> {
        self.expect(prefix, |line| line.starts_with(prefix))
    }

    /// Waits for a line that contains `part`, as it is escaped on the wire.
    pub fn expect_part(&mut self, part: &str) -> anyhow::Result<String> {
        self.expect(part, |line| line.contains(part))
    }

    /// Waits for exactly this line.
    pub fn expect_line(&mut self, wanted: &str) -> anyhow::Result<String> {
        self.expect(wanted, |line| line == wanted)
    }

    /// Waits for a matching line. `timeout` is the timeout for each line that is read.
    pub fn expect_within(
        &mut self,
        timeout: Duration,
        what: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> anyhow::Result<String> {
        loop {
            match self.next_line(timeout)? {
                Some(line) if wanted(&line) => return Ok(line),
                Some(_) => {}
                None => bail!("waited for {what}; the last lines were {:?}", self.tail()),
            }
        }
    }

    /// The next non-empty line, or `None` on timeout. A closed connection is an error.
    pub fn next_line(&mut self, timeout: Duration) -> anyhow::Result<Option<String>> {
        let begun = clock::now();
        loop {
            // Empty lines keep the connection alive, but do not prolong this wait.
            let left = timeout.saturating_sub(begun.elapsed());
            self.stream
                .set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            match self.lines.read_line(&mut self.begun) {
                Ok(0) => bail!("the hub closed the connection, after {:?}", self.tail()),
                Ok(_) => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    return Ok(None);
                }
                Err(error) => return Err(error).context("reading from the hub"),
            }
            let line = std::mem::take(&mut self.begun);
            let line = line.trim_end_matches('\n');
            if !line.is_empty() {
                self.note(line);
                return Ok(Some(line.to_owned()));
            }
            if left.is_zero() {
                return Ok(None);
            }
        }
    }

    /// Collects lines until none has arrived for `quiet`, or the connection closes.
    pub fn lines_until_quiet(&mut self, quiet: Duration) -> Vec<String> {
        let mut lines = Vec::new();
        while let Ok(Some(line)) = self.next_line(quiet) {
            lines.push(line);
        }
        lines
    }

    /// The SID of the user with that nick, according to this connection's user list.
    #[must_use]
    pub fn sid_of(&self, nick: &str) -> Option<&str> {
        let field = format!("NI{nick}");
        let has = |fields: &str| fields.split(' ').any(|one| one == field);
        let found = self.users.iter().find(|(_, fields)| has(fields));
        found.map(|(sid, _)| sid.as_str())
    }

    fn note(&mut self, line: &str) {
        self.seen.push(line.to_owned());
        if let Some(sid) = line.strip_prefix("ISID ") {
            self.sid = sid.to_owned();
        } else if let Some((sid, fields)) = line.strip_prefix("BINF ").and_then(|rest| rest.split_once(' ')) {
            let known = self.users.entry(sid.to_owned()).or_default();
            // An `INF` without a nick is an update with a few fields, which must not replace the others.
            if known.is_empty() || fields.contains(" NI") {
                fields.clone_into(known);
            }
        } else if let Some(quit) = line.strip_prefix("IQUI ") {
            self.users.remove(quit.split(' ').next().unwrap_or_default());
        }
    }

    fn tail(&self) -> &[String] {
        &self.seen[self.seen.len().saturating_sub(6)..]
    }
}

/// Whether the line is a fatal status (`STA` with severity 2): the
/// hub refuses the user or closes the connection.
fn is_end(line: &str) -> bool {
    line.starts_with("ISTA 2")
}
