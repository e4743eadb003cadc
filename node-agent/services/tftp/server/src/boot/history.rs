//! The recent requests of each device, in memory. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::boot::Mac;

/// Maximum number of clients that are kept, by IP or MAC address. The one that has been quiet longest is dropped.
const CLIENTS_MAX: usize = 4096;
/// Maximum number of requests that are kept for one client. PXELINUX alone tries a dozen names.
const REQUESTS_PER_CLIENT_MAX: usize = 64;
/// Maximum number of requests that are kept in all. With typical names they take 5 MB, and at most 15 MB.
const REQUESTS_MAX: usize = 20_000;
/// Maximum bytes that are kept of a name or a reason. Real devices request shorter names.
const TEXT_BYTES_MAX: usize = 200;

/// The value of [`RequestRecord::end`] until a download has ended.
pub const STARTED: &str = "started";
/// The value of [`RequestRecord::end`] for a name that matches no file.
pub const NOT_FOUND: &str = "not_found";

/// How a client asked. Members of different versions exchange it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// ProxyDHCP.
    Dhcp,
    /// TFTP.
    Tftp,
    /// HTTP or HTTPS.
    Http,
}

/// One request. Members of different versions exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// Identifies the request among those of its client, so that a download's end replaces its start.
    pub id: u64,
    /// When the request arrived, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// How the client asked.
    pub protocol: Protocol,
    /// The client's IP address; `None` while it has none.
    pub address: Option<IpAddr>,
    /// The client's MAC address, if the request stated it.
    pub mac: Option<Mac>,
    /// The name that the client asked for. For DHCP, the kind of client.
    pub name: String,
    /// The file that was sent, offered or stored. Empty if there is none.
    pub file: String,
    /// The bytes that were transferred.
    pub bytes: u64,
    /// The bytes that a complete transfer has.
    pub size: u64,
    /// How the request ended, as one word such as `complete` or [`NOT_FOUND`].
    pub end: String,
    /// Details of a refusal. May be empty.
    pub reason: String,
}

impl RequestRecord {
    /// Shortens the texts that a client can choose, and removes its ticket.
    pub fn bounded(mut self) -> Self {
        self.name = crate::boot::url::without_ticket(&self.name);
        for text in [&mut self.name, &mut self.file, &mut self.reason] {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.shrink_to_fit();
        }
        self
    }

    fn client(&self) -> Client {
        match self.address {
            Some(address) => Client::Address(address),
            None => Client::Mac(self.mac.unwrap_or(Mac([0; 6]))),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Address(IpAddr),
    Mac(Mac),
}

/// A device's requests, oldest first. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceHistory {
    /// Known if the device has used ProxyDHCP or a boot profile.
    pub mac: Option<Mac>,
    /// The device's latest IP address.
    pub address: Option<IpAddr>,
    /// Its requests, oldest first.
    pub requests: Vec<RequestRecord>,
}

/// A name that matched no file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissedName {
    /// The name that clients asked for.
    pub name: String,
    /// How many of the kept requests asked for it.
    pub requests: usize,
    /// How many clients sent those requests.
    pub clients: usize,
}

/// The requests that a member remembers.
#[derive(Debug, Clone, Default)]
pub struct History {
    clients: BTreeMap<Client, Requests>,
    /// The clients by their [`Requests::turn`].
    by_turn: BTreeMap<u64, Client>,
    turns: u64,
    requests: usize,
}

#[derive(Debug, Clone, Default)]
struct Requests {
    /// The value of [`History::turns`] at the client's latest request.
    turn: u64,
    records: VecDeque<RequestRecord>,
}

impl History {
    /// Adds a request, or completes the one with its ID. Records may arrive twice and in any order.
    pub fn note(&mut self, record: RequestRecord) {
        let client = record.client();
        let known = self.clients.entry(client).or_default();
        self.turns += 1;
        self.by_turn
            .remove(&std::mem::replace(&mut known.turn, self.turns));
        self.by_turn.insert(self.turns, client);
        self.requests -= known.records.len();
        known.note(record);
        self.requests += known.records.len();
        while (self.clients.len() > CLIENTS_MAX || self.requests > REQUESTS_MAX)
            && let Some((_, quietest)) = self.by_turn.pop_first()
        {
            self.requests -= self
                .clients
                .remove(&quietest)
                .map_or(0, |gone| gone.records.len());
        }
    }

    /// Finds a request of the client at `address`.
    pub fn find(&self, address: IpAddr, id: u64) -> Option<&RequestRecord> {
        let known = self.clients.get(&Client::Address(address))?;
        known.records.iter().find(|record| record.id == id)
    }

    /// All records, those of the quietest client first.
    pub fn records(&self) -> impl Iterator<Item = &RequestRecord> {
        let clients = self
            .by_turn
            .values()
            .filter_map(|client| self.clients.get(client));
        clients.flat_map(|known| &known.records)
    }

    /// Groups the requests by device, the most recently active first.
    #[must_use]
    pub fn devices(&self) -> Vec<DeviceHistory> {
        let mut devices: BTreeMap<Client, Vec<RequestRecord>> = BTreeMap::new();
        for (client, known) in &self.clients {
            // An IP address may pass from one machine to the next. A request belongs to the MAC address that was last
            // stated from it, except for the requests with which iPXE is loaded: they precede that statement.
            let (mut last, records) = (None, &known.records);
            for (index, record) in records.iter().enumerate() {
                last = record.mac.or(last);
                let next = || records.range(index..).find_map(|later| later.mac);
                let is_loader =
                    record.protocol != Protocol::Dhcp && crate::boot::url::precedes_identity(&record.name);
                let mac = if is_loader {
                    next().or(last)
                } else {
                    last.or_else(next)
                };
                let device = devices.entry(mac.map_or(*client, Client::Mac));
                device.or_default().push(record.clone());
            }
        }
        let devices = devices.into_iter().map(|(client, mut requests)| {
            requests.sort_by_key(|record| record.unix_ms);
            DeviceHistory {
                mac: match client {
                    Client::Mac(mac) => Some(mac),
                    Client::Address(_) => None,
                },
                address: requests.iter().rev().find_map(|record| record.address),
                requests,
            }
        });
        let mut devices: Vec<_> = devices.collect();
        devices.sort_by_key(|device| Reverse(device.requests.last().map(|record| record.unix_ms)));
        devices
    }

    /// The names that matched no file, the most often requested first.
    #[must_use]
    pub fn missed(&self) -> Vec<MissedName> {
        let mut names: BTreeMap<&str, (usize, BTreeSet<Client>)> = BTreeMap::new();
        for record in self.records().filter(|record| record.end == NOT_FOUND) {
            let (requests, clients) = names.entry(record.name.trim_start_matches('/')).or_default();
            *requests += 1;
            clients.insert(record.client());
        }
        let missed = names.into_iter().map(|(name, (requests, clients))| MissedName {
            name: name.to_owned(),
            requests,
            clients: clients.len(),
        });
        let mut missed: Vec<_> = missed.collect();
        missed.sort_by_key(|missed| Reverse(missed.requests));
        missed
    }
}

impl Requests {
    fn note(&mut self, record: RequestRecord) {
        if let Some(same) = self.records.iter_mut().find(|known| known.id == record.id) {
            if record.end != STARTED {
                *same = record;
            }
            return;
        }
        // A member that dies cannot report the end of its HTTP responses. The client's retry reveals it.
        let is_retried = |known: &&mut RequestRecord| {
            known.protocol == Protocol::Http
                && known.end == STARTED
                && known.name == record.name
                && known.unix_ms < record.unix_ms
        };
        for retried in self.records.iter_mut().filter(is_retried) {
            "interrupted".clone_into(&mut retried.end);
        }
        let place = self
            .records
            .partition_point(|known| known.unix_ms <= record.unix_ms);
        self.records.insert(place, record);
        if self.records.len() > REQUESTS_PER_CLIENT_MAX {
            self.records.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
