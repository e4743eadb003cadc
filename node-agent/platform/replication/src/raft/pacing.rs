//! Sends a follower fewer messages during a burst of writes, where that delays no commit.
//!
//! A commit notice waits for the next entry, which carries it. A follower that the quorum did not need gets its entries in
//! batches, until the quorum needs it. Neither applies to a follower whose own clients wait for it.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::transport::proto::AppendRequest;

/// The longest wait for a batch, and for the entry that carries a commit notice. It must span several commits of a single
/// client, or it saves nothing.
const DELAY_MAX: Duration = Duration::from_millis(8);
/// A burst starts after this many requests with entries, each within [`BURST_GAP_MAX`] of the one before.
const BURST_MIN: usize = 16;
const BURST_GAP_MAX: Duration = Duration::from_millis(10);
/// A request with this many entries or bytes is a batch already. Its follower may be catching up.
const BATCH_ENTRIES: usize = 32;
const BATCH_BYTES: usize = 256 << 10;

struct Pacer<S, F> {
    requests: S,
    is_needed: watch::Receiver<bool>,
    has_clients: F,
    burst: usize,
    last_entries: Instant,
}

/// Paces the requests to one follower. `is_needed` says whether its last acknowledgement came before the commit.
pub(super) fn paced(
    requests: impl Stream<Item = AppendRequest> + Unpin,
    is_needed: watch::Receiver<bool>,
    has_clients: impl Fn() -> bool,
) -> impl Stream<Item = AppendRequest> {
    let pacer = Pacer {
        requests: requests.fuse(),
        is_needed,
        has_clients,
        burst: 0,
        last_entries: Instant::now(),
    };
    stream::unfold(
        pacer,
        |mut pacer| async move { Some((pacer.next().await?, pacer)) },
    )
}

impl<S: Stream<Item = AppendRequest> + Unpin, F: Fn() -> bool> Pacer<S, F> {
    async fn next(&mut self) -> Option<AppendRequest> {
        let may_delay = self.burst >= BURST_MIN && !(self.has_clients)();
        if may_delay {
            // Raft reads the entries only when it is asked for a request, so this wait makes a batch.
            timeout(DELAY_MAX, self.is_needed.wait_for(|is_needed| *is_needed))
                .await
                .ok();
        }
        let mut request = self.requests.next().await?;
        let due = Instant::now() + DELAY_MAX;
        while may_delay
            && request.entries.is_empty()
            && let Ok(Some(later)) = timeout_at(due, self.requests.next()).await
        {
            request = later;
        }
        if !request.entries.is_empty() {
            let gap = std::mem::replace(&mut self.last_entries, Instant::now()).elapsed();
            let is_batch = request.entries.len() >= BATCH_ENTRIES
                || prost::Message::encoded_len(&request) >= BATCH_BYTES;
            self.burst = if gap > BURST_GAP_MAX || is_batch {
                0
            } else {
                self.burst + 1
            };
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::proto::Entry;

    #[tokio::test(start_paused = true)]
    async fn burst_keeps_all_entries_and_the_last_notice_and_delays_only_a_spare_follower() {
        for (is_needed, has_clients, notices, delays) in [
            (true, false, 16, 0),
            (false, false, 16, 86),
            (false, true, 100, 0),
        ] {
            let requests = (1..=200).map(|number| AppendRequest {
                entries: vec![Entry::default(); number % 2],
                ..AppendRequest::default()
            });
            let (is_needed, began) = (watch::Sender::new(is_needed), Instant::now());
            let sent: Vec<_> = paced(stream::iter(requests), is_needed.subscribe(), || has_clients)
                .map(|request| request.entries.len())
                .collect()
                .await;
            assert_eq!(
                (sent.iter().sum(), sent.len() - 100, sent.last()),
                (100, notices, Some(&0))
            );
            assert_eq!(began.elapsed(), DELAY_MAX * delays);
        }
    }
}
