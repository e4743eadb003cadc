//! Remembers where each peer was last. After a member came back at another address, its name leads to the former one
//! for a while (5 to 30 s in Kubernetes). Its own calls show the new one at once, so a started member calls every peer
//! (`Hello`). Without that, the peers and an upgrade by the operator would wait until the name leads to the new address.
//!
//! A member that is recorded by an address has no name that follows it. It is found where the members tell each other that
//! it is (gossip); its calls do not count, since they may come from an address that leaves with the leadership.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tonic::transport::Uri;

use crate::contract::group::NodeId;
use crate::platform::TcpStream;

/// How long an address is used after the peer was there. By then names lead to the right address, and the
/// remembered one may belong to somebody else.
const RECENT: Duration = Duration::from_secs(30);
/// How long connecting to a remembered address may take. It leaves time to try the name within the time that
/// a connection may take as a whole.
const RECENT_CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The most peers that are remembered: more than a group and its former members have. Further ones are found
/// by their names alone.
const PEERS_MAX: usize = 64;

/// How a peer's address became known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The peer called from there.
    Call,
    /// The members told each other.
    Gossip,
}

/// The last address of each peer by each source.
#[derive(Debug, Default)]
pub(crate) struct Whereabouts(Mutex<BTreeMap<NodeId, Sightings>>);

/// Where a peer was last, and when.
type Sightings = BTreeMap<Source, (IpAddr, Instant)>;

impl Whereabouts {
    /// Notes that a peer is at this address just now.
    pub(crate) fn heard(&self, peer: NodeId, source: Source, address: IpAddr) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() < PEERS_MAX || all.contains_key(&peer) {
            let known = all.entry(peer).or_default();
            known.insert(source, (address.to_canonical(), Instant::now()));
        }
    }

    /// Where a peer was last, if that was within [`RECENT`]. `has_name` says whether it is recorded by a name.
    fn recent(&self, peer: NodeId, has_name: bool, now: Instant) -> Option<IpAddr> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.get(&peer)?.iter();
        let counting = known.filter(|(source, _)| has_name || **source == Source::Gossip);
        let (address, at) = counting.map(|(_, known)| *known).max_by_key(|(_, at)| *at)?;
        (now.duration_since(at) < RECENT).then_some(address)
    }

    /// Forgets members that left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|peer, _| keep(*peer));
    }

    /// Connects to a peer: where it was a moment ago, else where it is recorded.
    ///
    /// # Errors
    /// When the recorded name cannot be looked up, or the connection fails.
    pub(crate) async fn connect(&self, peer: NodeId, to: &Uri) -> io::Result<TcpStream> {
        // In a URI, an IPv6 address is in brackets.
        let host = to
            .host()
            .unwrap_or_default()
            .trim_matches(|c| c == '[' || c == ']');
        let port = to.port_u16().unwrap_or_default();
        let recorded = host.parse::<IpAddr>().ok();
        let recent = self.recent(peer, recorded.is_none(), Instant::now());
        let mut stream = None;
        if let Some(address) = recent.filter(|recent| Some(*recent) != recorded) {
            let connecting = timeout(RECENT_CONNECT_TIMEOUT, TcpStream::connect((address, port)));
            stream = connecting.await.ok().and_then(Result::ok);
        }
        let stream = match stream {
            Some(stream) => stream,
            None => TcpStream::connect((host, port)).await?,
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

    async fn connects(whereabouts: &Whereabouts, recorded: &str, listener: &TcpListener) -> Option<IpAddr> {
        let port = listener.local_addr().unwrap().port();
        let to = format!("http://{recorded}:{port}").parse().unwrap();
        let stream = whereabouts.connect(PEER, &to).await.ok()?;
        Some(stream.peer_addr().unwrap().ip())
    }

    #[tokio::test]
    async fn a_peer_is_found_where_it_is_although_its_name_leads_elsewhere() {
        let moved = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let whereabouts = Whereabouts::default();
        assert_eq!(connects(&whereabouts, "localhost", &moved).await, None);
        let address = moved.local_addr().unwrap().ip();
        whereabouts.heard(PEER + 1, Source::Call, address);
        assert_eq!(connects(&whereabouts, "localhost", &moved).await, None);
        whereabouts.heard(PEER, Source::Call, address);
        assert_eq!(connects(&whereabouts, "localhost", &moved).await, Some(address));
        whereabouts.retain(|peer| peer != PEER);
        assert_eq!(connects(&whereabouts, "localhost", &moved).await, None);
    }

    #[tokio::test]
    async fn a_peer_that_is_recorded_by_an_address_is_found_where_the_others_say() {
        let moved = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let whereabouts = Whereabouts::default();
        let address = moved.local_addr().unwrap().ip();
        whereabouts.heard(PEER, Source::Call, address);
        assert_eq!(connects(&whereabouts, "127.0.0.1", &moved).await, None);
        whereabouts.heard(PEER, Source::Gossip, address);
        whereabouts.heard(PEER, Source::Call, "127.0.0.3".parse().unwrap());
        assert_eq!(connects(&whereabouts, "127.0.0.1", &moved).await, Some(address));
    }

    #[tokio::test]
    async fn a_peer_that_is_gone_from_there_is_found_by_its_name() {
        let named = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let whereabouts = Whereabouts::default();
        whereabouts.heard(PEER, Source::Call, "127.0.0.3".parse().unwrap());
        let address = named.local_addr().unwrap().ip();
        assert_eq!(connects(&whereabouts, "localhost", &named).await, Some(address));
        // Long after the call, the address counts no more.
        whereabouts.heard(PEER, Source::Call, address);
        let now = Instant::now();
        assert_eq!(whereabouts.recent(PEER, true, now), Some(address));
        assert_eq!(whereabouts.recent(PEER, true, now + RECENT), None);
    }
}
