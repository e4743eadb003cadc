//! The state machine of one client connection. Pure.
//!
//! ```text
//! PROTOCOL --HSUP--> (a SID is requested) --> IDENTIFY --BINF--> (the account is looked up)
//!     --> VERIFY --HPAS--> (the login is committed) --> NORMAL      ADC 1.0.3, "State management"
//!     '------ no account ------^
//! ```
//! At the steps in parentheses, the session waits for its driver and accepts no lines: see [`Session::is_waiting`]. The
//! last output of a session is [`Output::Close`].

pub mod bot;
mod flood;
mod greeting;
mod hybrid;
mod login;
mod nat;
mod normal;
mod policy;
mod refusal;
pub mod screening;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE32_NOPAD;
use operator_api::config::AdcSettings;
use subtle::ConstantTimeEq;

use crate::message::{Cid, Features, Header, LineBuilder, Message, Redirects, Salt, Sid, password_answer};
use crate::state::{Class, Departure, Refusal};

pub use hybrid::{Unproved, request_second_address};
pub use login::Login;
pub use nat::Nat;
pub use policy::Policy;
pub use refusal::Barred;

/// Number of invalid lines tolerated before the login completes.
const SETUP_ERRORS_MAX: u32 = 8;

/// Hub statistics for hub list pingers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Census {
    /// Users of the hub, on all members.
    pub users: u64,
    /// Bytes that the users share.
    pub share_bytes: u64,
    /// Files that the users share.
    pub files: u64,
    /// Seconds since the service of this member started.
    pub uptime_s: u64,
}

/// Where a client connects from.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    /// The client's address. IPv4-mapped IPv6 addresses are converted to IPv4.
    pub address: IpAddr,
}

/// An event that the driver passes to the session.
#[derive(Debug)]
pub enum Input<'a> {
    /// A line without its `\n`.
    Line(&'a [u8]),
    /// A line that was too long was dropped.
    LineTooLong,
    /// The response to [`Output::NeedSid`].
    Sid(Sid),
    /// The response to [`Output::NeedSid`] for a client that offered `PING`.
    SidForPinger(Sid, Census),
    /// A response to [`Output::LookUp`]: the password, if the nick is registered, and a fresh challenge.
    Account(Option<(String, Salt)>),
    /// A response to [`Output::LookUp`]: the client may not use this nick, or must wait.
    Barred(Barred),
    /// A response to [`Output::Claim`]: the login succeeded, with these rights.
    Admitted(Class),
    /// A response to [`Output::Claim`]: the login was refused.
    Refused(Refusal),
    /// The response to [`Output::Prove`].
    Proved(Result<(), Unproved>),
    /// The user has validated its second IP address (dual-stack), and may now announce that address's ports and
    /// features.
    Hybrid,
    /// [`Session::deadline`] has passed.
    Deadline,
}

/// An action that the session requests from its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Send this to the client.
    Send(String),
    /// Assign the client a SID. The response is [`Input::Sid`] or [`Input::SidForPinger`].
    NeedSid {
        /// The features that the client offered in `SUP`, separated by spaces.
        offer: String,
    },
    /// Look up the account of a nick. The response is [`Input::Account`] or [`Input::Barred`].
    LookUp {
        /// The nick as the client wrote it, unescaped.
        nick: String,
        /// The client's id, proved by its PID.
        cid: Cid,
    },
    /// The client gave a wrong password for the nick that it requested.
    WrongPassword,
    /// Commit the login to the replicated state. The response is [`Input::Admitted`] or [`Input::Refused`].
    Claim(Box<Login>),
    /// Validate a second IP address with this connection's token. The response is [`Input::Proved`].
    Prove {
        /// The token that the user was given on its first connection.
        token: String,
        /// The UDP port of the client at this address, if it has one.
        udp_port: Option<u16>,
    },
    /// The user changes these fields of its `INF`, escaped.
    Update(String),
    /// The user says something in the main chat.
    Say {
        /// The text, escaped, followed by parameters of extensions.
        text: String,
        /// Whether the text describes what the user does (`ME1`).
        third_person: bool,
    },
    /// The user gives the hub a command: see [`bot`].
    Command(String),
    /// A line for other users, with its `\n`.
    Relay {
        /// Whom the line is for.
        reach: Reach,
        /// The whole line, with its header.
        line: String,
    },
    /// Close the connection once everything is sent. Nothing follows.
    Close(Departure),
}

/// The recipients of a relayed line.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Reach {
    /// All users, including the sender.
    All,
    /// All users that match a feature selector such as `+TCP4-NAT0`, including the sender.
    Selected(String),
    /// One user.
    One(Sid),
    /// One user, and the sender.
    Echo(Sid),
}

/// Whether a feature selector such as `+TCP4-NAT0` matches a client that announced these features.
#[must_use]
pub fn selects_among(selection: &str, supported: &[[u8; 4]]) -> bool {
    Features::new(selection).is_ok_and(|features| features.select_among(supported))
}

enum Phase {
    Protocol,
    AwaitSid {
        offer: String,
    },
    Identify {
        offer: String,
    },
    AwaitAccount(Box<Login>),
    Verify {
        login: Box<Login>,
        password: String,
        salt: Salt,
    },
    AwaitClaim,
    Normal {
        class: Class,
    },
    AwaitProof,
    Closed,
}

/// The protocol state of one client connection.
pub struct Session {
    settings: Arc<AdcSettings>,
    origin: Origin,
    nat: Option<Arc<Nat>>,
    phase: Phase,
    sid: Sid,
    /// The nick of the login, unescaped; empty until then.
    nick: Box<str>,
    errors: u32,
    /// Whether the client shows the commands that a hub offers (ADC-EXT, UCMD).
    has_menus: bool,
    /// The protocols to which the client can be redirected (ADC-EXT, RDEX).
    redirects: Redirects,
    is_hybrid: bool,
    buckets: flood::Buckets,
    out: Vec<Output>,
}

impl Session {
    /// A session for a client that has connected and said nothing.
    #[must_use]
    pub fn new(settings: Arc<AdcSettings>, origin: Origin) -> Self {
        Self {
            buckets: flood::Buckets::new(&settings.limits.flood_limits),
            settings,
            origin,
            nat: None,
            phase: Phase::Protocol,
            sid: Sid::NONE,
            nick: Box::default(),
            errors: 0,
            has_menus: false,
            redirects: Redirects::of(""),
            is_hybrid: false,
            out: Vec::new(),
        }
    }

    /// Replaces the settings. The user's rate limits start again. A new requirement, such as a share size, applies
    /// when the user next reports that value.
    pub fn reconfigure(&mut self, settings: Arc<AdcSettings>) {
        self.buckets = flood::Buckets::new(&settings.limits.flood_limits);
        self.settings = settings;
    }

    /// Whether the session waits for a response from the driver before it accepts another line.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        matches!(
            self.phase,
            Phase::AwaitSid { .. } | Phase::AwaitAccount(_) | Phase::AwaitClaim | Phase::AwaitProof
        )
    }

    /// Whether the client is logged in.
    #[must_use]
    pub const fn is_normal(&self) -> bool {
        matches!(self.phase, Phase::Normal { .. })
    }

    /// Whether the session is over.
    #[must_use]
    pub const fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }

    /// Sets the client's address from a load balancer's PROXY header, before the first line.
    pub const fn set_address(&mut self, address: IpAddr) {
        self.origin.address = address;
    }

    /// Sets the networks whose users may name their own address, before the first line.
    pub fn set_nat(&mut self, nat: Arc<Nat>) {
        self.nat = Some(nat);
    }

    /// The address that the client connects from.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.origin.address
    }

    /// The client's SID, once it has one.
    #[must_use]
    pub fn sid(&self) -> Option<Sid> {
        (self.sid != Sid::NONE).then_some(self.sid)
    }

    /// When [`Input::Deadline`] is due, measured from the start of the connection. `None` after login, or when the
    /// session is over.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        (!self.is_normal() && !self.is_closed())
            .then(|| Duration::from_secs(self.settings.admission.setup_seconds_max.into()))
    }

    /// Handles one input, and returns what the driver has to do, in order. `now` counts from the start of the
    /// connection.
    pub fn handle(&mut self, now: Duration, input: Input<'_>) -> Vec<Output> {
        if self.is_closed() {
            return Vec::new();
        }
        match input {
            // Clients send empty lines to keep the connection alive.
            Input::Line([]) => {}
            Input::Line(line) => self.line(now, line),
            Input::LineTooLong => {
                self.send(LineBuilder::new("ISTA 140").arg("That line was too long, and was dropped"))
            }
            Input::Sid(sid) => self.identify(sid, None),
            Input::SidForPinger(sid, census) => self.identify(sid, Some(census)),
            Input::Account(account) => self.account(account),
            Input::Barred(barred) => self.barred(barred),
            Input::Admitted(class) => self.admitted(class),
            Input::Refused(refusal) => self.refused(refusal),
            Input::Proved(result) => self.proved(result),
            Input::Hybrid => self.is_hybrid = true,
            Input::Deadline => {
                if self.deadline().is_some_and(|deadline| deadline <= now) {
                    self.timed_out();
                }
            }
        }
        std::mem::take(&mut self.out)
    }

    fn send(&mut self, line: LineBuilder) {
        self.out.push(Output::Send(line.end()));
    }

    fn close(&mut self, departure: Departure) {
        self.phase = Phase::Closed;
        self.out.push(Output::Close(departure));
    }

    fn line(&mut self, now: Duration, line: &[u8]) {
        let is_setup = !self.is_normal();
        let Ok(message) = Message::parse(line) else {
            if matches!(self.phase, Phase::Protocol) {
                // The client speaks another protocol: HTTP, NMDC, or TLS on a hub without a certificate.
                self.close(Departure::Dropped {
                    reason: "not ADC".to_owned(),
                });
            } else if is_setup {
                self.setup_error(LineBuilder::new("ISTA 140").arg("That line is not a valid ADC message"));
            }
            return;
        };
        match &self.phase {
            Phase::Protocol => self.greeted(&message),
            Phase::Identify { .. } => self.identified(&message),
            Phase::Verify { .. } => self.verified(&message),
            Phase::Normal { class } => {
                let class = *class;
                self.normal(now, class, &message);
            }
            Phase::AwaitSid { .. }
            | Phase::AwaitAccount(_)
            | Phase::AwaitClaim
            | Phase::AwaitProof
            | Phase::Closed => {}
        }
    }

    fn setup_error(&mut self, status: LineBuilder) {
        self.errors += 1;
        if self.errors > SETUP_ERRORS_MAX {
            self.refuse_code(240, "Too many errors", None);
        } else {
            self.send(status);
        }
    }

    fn wrong_state(&mut self, message: &Message<'_>) {
        let status = LineBuilder::new("ISTA 144")
            .arg("This command is not allowed at this stage of the login")
            .named("FC", message.fourcc());
        self.setup_error(status);
    }

    /// Handles a line in the state IDENTIFY, which expects the client's `INF`.
    fn identified(&mut self, message: &Message<'_>) {
        if &message.command != b"INF" {
            self.wrong_state(message);
            return;
        }
        let Phase::Identify { offer } = &self.phase else {
            return;
        };
        match login::read(message, self.sid, self.origin, offer) {
            Ok(mut login) => {
                if let Some(nat) = &self.nat {
                    nat.translate(login.address, message.params_raw(), &mut login.inf);
                }
                self.out.push(Output::LookUp {
                    nick: login.nick.clone(),
                    cid: login.cid,
                });
                self.redirects = Redirects::of(&login.inf);
                self.nick = login.nick.as_str().into();
                self.phase = Phase::AwaitAccount(Box::new(login));
            }
            Err(error) => {
                let text = error.text();
                self.refuse(error.status(), text, None);
            }
        }
    }

    fn account(&mut self, account: Option<(String, Salt)>) {
        let Phase::AwaitAccount(login) = std::mem::replace(&mut self.phase, Phase::Closed) else {
            return;
        };
        if let Some((password, salt)) = account {
            self.send(LineBuilder::new("IGPA").arg(&BASE32_NOPAD.encode(&salt)));
            self.phase = Phase::Verify {
                login,
                password,
                salt,
            };
            return;
        }
        if let Err(text) = login.within(&self.settings) {
            self.refuse_code(220, &text, None);
            return;
        }
        self.claim(login);
    }

    fn claim(&mut self, login: Box<Login>) {
        self.phase = Phase::AwaitClaim;
        self.out.push(Output::Claim(login));
    }

    /// Handles a line in the state VERIFY, which expects the response to the password challenge.
    fn verified(&mut self, message: &Message<'_>) {
        if message.header != Header::Hub || &message.command != b"PAS" {
            self.wrong_state(message);
            return;
        }
        let Phase::Verify {
            login,
            password,
            salt,
        } = std::mem::replace(&mut self.phase, Phase::Closed)
        else {
            return;
        };
        let expected = password_answer(&password, &salt);
        let answer = message.params().next().unwrap_or_default();
        if bool::from(answer.as_bytes().ct_eq(expected.as_bytes())) {
            self.claim(Box::new(Login {
                knows_password: true,
                ..*login
            }));
        } else {
            self.out.push(Output::WrongPassword);
            self.refuse_code(223, "Wrong password", None);
        }
    }

    fn admitted(&mut self, class: Class) {
        if !matches!(self.phase, Phase::AwaitClaim) {
            return;
        }
        self.phase = Phase::Normal { class };
        let settings = self.settings.clone();
        for line in settings.hub.motd.lines() {
            self.send(LineBuilder::new("IMSG").arg(line));
        }
        if self.has_menus && class >= Class::Operator {
            bot::menus().into_iter().for_each(|menu| self.send(menu));
        }
    }
}
