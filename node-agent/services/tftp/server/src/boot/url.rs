//! The parts of the names that machines request. Pure.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use tftp_core::inventory::{Confirmation, Identity};

use crate::boot::ROOT;

/// One boot of a machine, as the part `for/IDENTITY/` or `for/IDENTITY_TICKET/` of a name states it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Boot {
    /// The machine.
    pub identity: Identity,
    /// Set in a one-time boot.
    pub ticket: Option<Ticket>,
}

/// Tells one boot of a one-time assignment from all others. Only the booting machine may learn it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The generation of the assignment.
    pub generation: u64,
    /// A random number that also names the profile: see `ProfileName::nonce`.
    pub nonce: u64,
}

/// The address of the HTTP port that `listen`s there, for a machine that has reached the group at `server`. A port on the
/// loopback interface is behind a reverse proxy, which is assumed to have `server`.
#[must_use]
pub const fn web_address(listen: SocketAddr, server: IpAddr) -> SocketAddr {
    match listen.ip().is_unspecified() || listen.ip().is_loopback() {
        true => SocketAddr::new(server, listen.port()),
        false => listen,
    }
}

impl Boot {
    fn parse(text: &str) -> Option<Self> {
        Some(Self {
            identity: Identity::parse(text)?,
            ticket: text.split('_').nth(3).and_then(Ticket::parse),
        })
    }
}

impl Ticket {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (generation, nonce) = text.split_at_checked(16).filter(|(_, nonce)| nonce.len() == 16)?;
        Some(Self {
            generation: u64::from_str_radix(generation, 16).ok()?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        })
    }

    pub(crate) fn of(self, identity: &Identity) -> Confirmation {
        Confirmation::Ticket {
            identity: identity.clone(),
            generation: self.generation,
            nonce: self.nonce,
        }
    }
}

impl fmt::Display for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.identity.fmt(f)?;
        self.ticket.map_or(Ok(()), |ticket| write!(f, "_{ticket}"))
    }
}

/// The length is fixed, because firmware asks for a file's size before the file.
impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.generation, self.nonce)
    }
}

/// The identity that a machine states in a requested name.
#[must_use]
pub fn identity_in(name: &str) -> Option<Identity> {
    let (boot, rest) = split(name)?;
    boot.map(|boot| boot.identity)
        .or_else(|| Identity::parse(rest.strip_prefix("select/")?))
}

/// Whether a request for this name confirms or ends a one-time boot, which needs a quorum.
#[must_use]
pub fn is_confirmation(name: &str) -> bool {
    split(name).is_some_and(|(_, rest)| rest.starts_with("booted/") || rest.starts_with("ended/"))
}

/// The name with the word `ticket` in place of each ticket, so that others may see it.
pub(crate) fn without_ticket(name: &str) -> String {
    let Some((boot, rest)) = split(name) else {
        return name.to_owned();
    };
    let reported = rest
        .strip_prefix("booted/")
        .or_else(|| rest.strip_prefix("void/"));
    let reported = reported.and_then(Ticket::parse);
    let tickets = boot.and_then(|boot| boot.ticket).into_iter().chain(reported);
    tickets.fold(name.to_owned(), |name, ticket| {
        name.replace(&ticket.to_string(), "ticket")
    })
}

/// Whether a device requests this name before it can state its identity: iPXE itself, and the first script.
pub(crate) fn precedes_identity(name: &str) -> bool {
    split(name).is_some_and(|(_, rest)| rest.starts_with("loaders/") || rest == "start.ipxe")
}

/// Splits a name into the boot of `for/…/`, and the rest below the root.
pub(crate) fn split(name: &str) -> Option<(Option<Boot>, &str)> {
    let rest = name.trim_start_matches('/').strip_prefix(ROOT)?;
    let viewed = rest.strip_prefix("for/").and_then(|rest| rest.split_once('/'));
    let viewed = viewed.and_then(|(boot, rest)| Some((Some(Boot::parse(boot)?), rest)));
    Some(viewed.unwrap_or((None, rest)))
}
