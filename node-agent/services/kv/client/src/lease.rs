//! Leases that a background task keeps alive.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::requests::RETRY_DELAY;
use crate::{CallOptions, Client, Error};

/// How many times a lease is renewed per TTL. With three, two renewals can fail before the lease expires.
const RENEWED_AFTER: u32 = 3;
/// Timeout for revoking a lease. It is long enough for a leader failover.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// A lease that is renewed in the background until this handle is dropped, or until no quorum renews it in time. Keys
/// stored with [`Lifetime::Lease`](crate::Lifetime::Lease) expire with it.
#[derive(Debug)]
pub struct KeptLease {
    pub(crate) client: Client,
    id: u64,
    ttl: Duration,
    /// This channel closes when the lease has expired, or may have expired because no renewal succeeded in time.
    renewed: watch::Receiver<()>,
    /// Holds the renewal task, which is aborted on drop.
    renewals: JoinSet<()>,
}

impl Client {
    /// Grants a lease and keeps renewing it. If the process exits without calling [`KeptLease::end`], the lease expires
    /// within `ttl`. The TTL is rounded down to whole seconds, and is at least one second.
    ///
    /// # Errors
    /// If no quorum grants the lease in time, or a member rejects the request.
    pub async fn keep_lease(&self, ttl: Duration, terms: CallOptions) -> Result<KeptLease, Error> {
        let ttl = Duration::from_secs(ttl.as_secs().max(1));
        let sent_at = Instant::now();
        let id = self.grant_lease(ttl, terms).await?.settled()?.lease;
        let id = id.ok_or_else(|| Error::InDoubt("the response has no lease ID".to_owned()))?;
        let (renewing, renewed) = watch::channel(());
        let client = self.clone();
        let mut renewals = JoinSet::new();
        renewals.spawn(async move {
            client.renew(id, ttl, sent_at + ttl).await;
            drop(renewing);
        });
        Ok(KeptLease {
            client: self.clone(),
            id,
            ttl,
            renewed,
            renewals,
        })
    }

    /// Keeps renewing a lease, and returns once it has expired or may have expired. On entry, the lease is known to be
    /// valid until `valid_until`.
    async fn renew(&self, id: u64, ttl: Duration, mut valid_until: Instant) {
        let pause = ttl / RENEWED_AFTER;
        loop {
            sleep_until(valid_until - ttl + pause).await;
            loop {
                let sent_at = Instant::now();
                let attempt_timeout = match valid_until.saturating_duration_since(sent_at) {
                    // This process was paused until after the lease's deadline. Try one more renewal: if the group
                    // still has the lease, the lease never expired.
                    Duration::ZERO => pause,
                    left => left.min(pause),
                };
                match self.is_renewed(id, attempt_timeout).await {
                    Some(true) => {
                        valid_until = sent_at + ttl;
                        break;
                    }
                    Some(false) => return,
                    None if Instant::now() >= valid_until => return,
                    None => sleep(RETRY_DELAY).await,
                }
            }
        }
    }

    /// Renews a lease once. Returns whether it still exists, or `None` if no quorum responds in time.
    async fn is_renewed(&self, id: u64, attempt_timeout: Duration) -> Option<bool> {
        let member = self.0.transport.preferred();
        let terms = CallOptions::DEFAULT.within(attempt_timeout);
        match timeout(attempt_timeout, self.keep_alive(id, terms)).await {
            Ok(Ok(answer)) if answer.valid => Some(true),
            Ok(Err(Error::Refused { status: 404, .. })) => Some(false),
            Ok(_) => None,
            Err(_) => {
                // A paused member accepts connections but never responds, so try another.
                self.0.transport.prefer_another(member);
                None
            }
        }
    }
}

impl KeptLease {
    /// ID of the lease.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The lease's TTL.
    #[must_use]
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Completes when the lease has expired, or may have because no quorum renewed it for a full TTL.
    pub async fn ended(&self) {
        let mut renewed = self.renewed.clone();
        while renewed.changed().await.is_ok() {}
    }

    /// Revokes the lease and deletes its keys.
    ///
    /// # Errors
    /// If no quorum commits the revocation within 3 s, or a member rejects it. The lease then expires after its TTL.
    pub async fn end(mut self) -> Result<(), Error> {
        self.renewals.shutdown().await;
        let terms = CallOptions::DEFAULT.within(END_TIMEOUT);
        match timeout(END_TIMEOUT, self.client.revoke_lease(self.id, terms)).await {
            // The lease has already expired.
            Ok(Err(Error::Refused { status: 404, .. })) => Ok(()),
            Ok(answer) => answer?.settled().map(drop),
            Err(_) => Err(Error::Unreachable("timed out revoking the lease".to_owned())),
        }
    }
}
