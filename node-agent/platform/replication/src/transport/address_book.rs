//! Caches the last known IP address of each peer.
//!
//! When a member restarts at a new IP address, its DNS name resolves to the old one for a while (5 to 30 s in
//! Kubernetes). Its own RPCs reveal the new address at once, so a starting member calls `Hello` on every peer. Without
//! this, the peers and a rolling upgrade would have to wait for DNS.
//!
//! A member that is recorded by IP address has no DNS name, and is located through gossip only. The source address of
//! its RPCs is ignored, because it may be a virtual IP that moves with the leadership.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::transport::Uri;

use crate::contract::group::NodeId;
use crate::platform::TcpStream;

/// How long a cached address is used. After that DNS is up to date, and the address may belong to another host.
const RECENT: Duration = Duration::from_secs(30);
/// How long a cached address is tried alone, before the recorded one is tried beside it.
const RECENT_HEAD_START: Duration = Duration::from_millis(200);

/// Maximum number of cached peers: more than a group's current and former members. Further peers are found by DNS only.
const PEERS_MAX: usize = 64;

/// How a peer's address became known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressSource {
    /// The source address of an RPC from the peer.
    Call,
    /// Gossip between the members.
    Gossip,
}

/// The last known address of each peer, for each source.
#[derive(Debug, Default)]
pub(crate) struct AddressBook(Mutex<BTreeMap<NodeId, LastSeen>>);

/// A peer's last address from each source, and when it was seen.
type LastSeen = BTreeMap<AddressSource, (IpAddr, Instant)>;

impl AddressBook {
    /// Records a peer's current address.
    pub(crate) fn heard(&self, peer: NodeId, source: AddressSource, address: IpAddr) {
        let mut all = self.0.lock();
        if all.len() < PEERS_MAX || all.contains_key(&peer) {
            let known = all.entry(peer).or_default();
            known.insert(source, (address.to_canonical(), Instant::now()));
        }
    }

    /// The peer's last address, if it was seen within [`RECENT`]. `has_name` is true if the membership records the peer
    /// by DNS name.
    fn recent(&self, peer: NodeId, has_name: bool, now: Instant) -> Option<IpAddr> {
        let all = self.0.lock();
        let known = all.get(&peer)?.iter();
        let counting = known.filter(|(source, _)| has_name || **source == AddressSource::Gossip);
        let (address, at) = counting.map(|(_, known)| *known).max_by_key(|(_, at)| *at)?;
        (now.duration_since(at) < RECENT).then_some(address)
    }

    /// Forgets members that left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        let mut all = self.0.lock();
        all.retain(|peer, _| keep(*peer));
    }

    /// Connects to a peer, trying its cached address first and then the recorded one.
    ///
    /// # Errors
    /// When the recorded name cannot be resolved, or the connection fails.
    pub(crate) async fn connect(&self, peer: NodeId, to: &Uri) -> io::Result<TcpStream> {
        // In a URI, an IPv6 address is in brackets.
        let host = to
            .host()
            .unwrap_or_default()
            .trim_matches(|c| c == '[' || c == ']');
        let port = to.port_u16().unwrap_or_default();
        let recorded = host.parse::<IpAddr>().ok();
        let recent = self.recent(peer, recorded.is_none(), Instant::now());
        let cached = async {
            let address = recent.filter(|recent| Some(*recent) != recorded)?;
            TcpStream::connect((address, port)).await.ok()
        };
        let mut cached = std::pin::pin!(futures::FutureExt::fuse(cached));
        let stream = match timeout(RECENT_HEAD_START, &mut cached).await {
            Ok(Some(stream)) => stream,
            _ => tokio::select! {
                Some(stream) = cached => stream,
                stream = TcpStream::connect((host, port)) => stream?,
            },
        };
        // An error is ignored: without the option only latency suffers.
        stream.set_nodelay(true).ok();
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const PEER: NodeId = 7;

    async fn connects(address_book: &AddressBook, recorded: &str, listener: &TcpListener) -> Option<IpAddr> {
        let port = listener.local_addr().unwrap().port();
        let to = format!("http://{recorded}:{port}").parse().unwrap();
        let stream = address_book.connect(PEER, &to).await.ok()?;
        Some(stream.peer_addr().unwrap().ip())
    }

    #[tokio::test]
    async fn a_peer_is_found_where_it_is_although_its_name_leads_elsewhere() {
        let moved = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let address_book = AddressBook::default();
        assert_eq!(connects(&address_book, "localhost", &moved).await, None);
        let address = moved.local_addr().unwrap().ip();
        address_book.heard(PEER + 1, AddressSource::Call, address);
        assert_eq!(connects(&address_book, "localhost", &moved).await, None);
        address_book.heard(PEER, AddressSource::Call, address);
        assert_eq!(connects(&address_book, "localhost", &moved).await, Some(address));
        address_book.retain(|peer| peer != PEER);
        assert_eq!(connects(&address_book, "localhost", &moved).await, None);
    }

    #[tokio::test]
    async fn a_peer_that_is_recorded_by_an_address_is_found_where_the_others_say() {
        let moved = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let address_book = AddressBook::default();
        let address = moved.local_addr().unwrap().ip();
        address_book.heard(PEER, AddressSource::Call, address);
        assert_eq!(connects(&address_book, "127.0.0.1", &moved).await, None);
        address_book.heard(PEER, AddressSource::Gossip, address);
        address_book.heard(PEER, AddressSource::Call, "127.0.0.3".parse().unwrap());
        assert_eq!(connects(&address_book, "127.0.0.1", &moved).await, Some(address));
    }

    #[tokio::test]
    async fn a_peer_that_is_gone_from_there_is_found_by_its_name() {
        let named = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address_book = AddressBook::default();
        address_book.heard(PEER, AddressSource::Call, "127.0.0.3".parse().unwrap());
        let address = named.local_addr().unwrap().ip();
        assert_eq!(connects(&address_book, "localhost", &named).await, Some(address));
        // The cached address expires.
        address_book.heard(PEER, AddressSource::Call, address);
        let now = Instant::now();
        assert_eq!(address_book.recent(PEER, true, now), Some(address));
        assert_eq!(address_book.recent(PEER, true, now + RECENT), None);
    }
}
