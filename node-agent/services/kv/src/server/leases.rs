//! Leases and other lifetimes: what clients ask of leases, and the task with which the leader ends what is
//! due.
//!
//! While there is no leader, nobody can renew a lease, and yet time passes. So a new leader renews every
//! lease for its whole TTL before it lets the log's time go on, as etcd's does.

use std::borrow::Cow;
use std::time::Duration;

use hyper::StatusCode;
use kv_api::{Answer, Refusal, Row};
use replication::Leadership;

use super::Context;
use super::answers::{self, foreign_lease, timeout};
use super::batcher::Proposal;
use super::deadline::{Deadline, reached};
use super::leader::NoOutcome;
use super::perform::Client;
use crate::state::{Change, Command, Key, KvState, Owner, Request};

/// The first log format that has [`Change::Guarded`].
const GUARDED_FORMAT: u32 = 3;
/// Bytes of keys and values in an answer, beyond which no further key of a lease is listed.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// How often the leader looks for what is due. A value that is stored meanwhile may end earlier than all
/// others, but not before the next look: the shortest lifetime is a second.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How far the leader lets the log's time go on until it looks again. If it looks later than that, it was
/// paused or had no quorum, and renews the leases first.
const LOOK_AHEAD_MS: u64 = 2000;
/// Leases that are renewed in one log entry.
const RENEWED_AT_ONCE: usize = 1024;
/// Log entries that a new leader spends on renewing leases. One entry renews a thousand leases, and all are
/// renewed each time that the shortest of them would have ended. If an outage was so long that this needs
/// more entries, leases that are too short for the rest of it end.
const RENEWALS_MAX: usize = 1000;

impl Context {
    /// A lease, with its keys and the rest of its time.
    pub(super) async fn lease(&self, id: u64, client: Client<'_>) -> Result<Answer, Refusal> {
        let deadline = client.deadline;
        let read = |state: &KvState| {
            let lease = state.lease(id);
            let ends = lease.as_ref().map(|(_, ends_ms, _)| *ends_ms);
            let shown = match client.grant.may_inspect(state, id) {
                true => Ok(lease.map(|(_, ends_ms, keys)| (ends_ms, rows(state, keys)))),
                false => Err(foreign_lease()),
            };
            (shown, ends)
        };
        let found = if client.terms.local {
            match self.recovered(deadline).await {
                true => Some(self.replica.local(|state| read(state).0)),
                false => None,
            }
        } else {
            self.consistent_alive(deadline, read).await
        };
        Ok(match found.transpose()? {
            None => timeout(),
            Some(None) => Answer::default(),
            Some(Some((ends_ms, (items, is_cut)))) => Answer {
                valid: true,
                lease: Some(id),
                ttl_ms: Some(ends_ms.saturating_sub(self.replica.unix_ms())),
                items: Some(items),
                more: is_cut,
                ..Answer::default()
            },
        })
    }

    /// The change to propose, so that the caller uses no lease of another token. `None` if no quorum says in time whose
    /// the leases are.
    ///
    /// The log decides, once all members can read such an entry. Until then this member checks beforehand, which misses
    /// what happens to a lease while the change is under way.
    pub(super) async fn guard_leases<'a>(
        &self,
        change: &'a Change,
        client: Client<'_>,
    ) -> Result<Option<Cow<'a, Change>>, Refusal> {
        let (caller, revokes) = (client.owner(), matches!(change, Change::Revoke { .. }));
        let is_free = caller == Owner::NOBODY
            || match revokes {
                true => client.grant.is_administrator(),
                false => change.leases().is_empty(),
            };
        if is_free {
            return Ok(Some(Cow::Borrowed(change)));
        }
        let writable = if revokes {
            client.grant.writable()
        } else {
            Vec::new()
        };
        if self.replica.group_format() >= GUARDED_FORMAT {
            let change = Box::new(change.clone());
            return Ok(Some(Cow::Owned(Change::Guarded { writable, change })));
        }
        let check = |state: &KvState| state.may_use_leases(caller, &writable, change);
        // This member may be behind, and know neither a lease nor its keys.
        let check_here = |state: &KvState| {
            let is_known = |lease: &u64| state.lease_owner(*lease).is_some();
            (!revokes && change.leases().iter().all(is_known)).then(|| check(state))
        };
        let is_allowed = match self.replica.local(check_here) {
            None => self.consistent(client.deadline, check).await,
            known => known,
        };
        match is_allowed {
            Some(false) => Err(foreign_lease()),
            allowed => Ok(allowed.map(|_| Cow::Borrowed(change))),
        }
    }

    /// Reads what a quorum has stored. If some of it should have ended by now, as far as this member knows
    /// the time, the leader ends what is due, and the read is repeated. So nothing is shown that has ended.
    pub(super) async fn consistent_alive<T>(
        &self,
        deadline: Deadline,
        read: impl Fn(&KvState) -> (T, Option<u64>),
    ) -> Option<T> {
        let (value, ends) = self.consistent(deadline, &read).await?;
        if ends.is_none_or(|ends| ends > self.replica.unix_ms()) {
            return Some(value);
        }
        tokio::select! {
            () = self.expire() => {}
            () = reached(deadline.at) => return None,
        }
        self.consistent(deadline, &read).await.map(|(value, _)| value)
    }

    /// Has the leader end what is due.
    async fn expire(&self) {
        // The answer does not matter: callers look at the state again.
        self.propose(Proposal::own(Change::Expire)).await.ok();
    }

    /// Ends what is due, as long as this member leads. Never returns.
    pub(super) async fn end_what_is_due(&self) {
        let replica = &self.replica;
        let mut leadership = replica.leadership();
        loop {
            let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
            if !leads {
                self.leader.let_time_pass_until(0);
                if leadership.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            }
            tokio::select! {
                () = self.look() => {}
                _ = leadership.changed() => {}
            }
        }
    }

    /// Ends what is due, and waits until it is worth to look again.
    async fn look(&self) {
        let replica = &self.replica;
        let mut applied = replica.applied();
        applied.mark_unchanged();
        if replica.unix_ms() > self.leader.time_may_pass_until() && self.renew_leases().await.is_err() {
            return tokio::time::sleep(LOOK_EVERY).await;
        }
        let (now, due) = (replica.unix_ms(), replica.local(KvState::first_due));
        self.leader.let_time_pass_until(match due {
            None => u64::MAX,
            Some(_) => now + LOOK_AHEAD_MS,
        });
        match due.map(|due| due.saturating_sub(now)) {
            None => {
                // Fails when the process ends.
                applied.changed().await.ok();
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Some(0) => {
                self.expire().await;
                // The command may not have been ordered.
                if replica.local(KvState::first_due) == due {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            }
            Some(left) => tokio::time::sleep(Duration::from_millis(left).min(LOOK_EVERY)).await,
        }
    }

    /// Renews every lease for its whole TTL while the log's time catches up with the present. That happens in
    /// steps, so that no lease ends meanwhile.
    async fn renew_leases(&self) -> Result<(), NoOutcome> {
        let replica = &self.replica;
        let mut entries = 0;
        while let Some(first_end) = replica.local(KvState::first_lease_end) {
            let now = replica.unix_ms();
            let until = match entries < RENEWALS_MAX {
                true => now.min(first_end.saturating_sub(1)),
                false => now,
            };
            self.leader.let_time_pass_until(until);
            for some in replica.local(KvState::lease_ids).chunks(RENEWED_AT_ONCE) {
                let renewals = some.iter().map(|lease| Request {
                    session: 0,
                    seq: 0,
                    floor: 0,
                    change: Change::KeepAlive { lease: *lease },
                });
                let command = Command::Batch(renewals.collect());
                self.leader.order_here(command).await?;
                entries += 1;
            }
            if until == now {
                break;
            }
        }
        Ok(())
    }
}

/// The answer to a request that is not proposed, because no quorum said in time `what` its check needs.
pub(super) fn unchecked(what: &str, client: Client<'_>) -> Result<Answer, Refusal> {
    // `timeout` would promise that no earlier copy of the request took place either.
    if client.may_repeat() {
        let sentence = format!("no quorum says {what}: try again");
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, sentence));
    }
    Ok(timeout())
}

/// The keys with their values, and whether some are left out.
fn rows(state: &KvState, keys: Vec<Key>) -> (Vec<Row>, bool) {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    for key in keys {
        let Some(item) = state.get(&key) else { continue };
        if bytes >= PAGE_BYTES_MAX {
            return (rows, true);
        }
        bytes += key.len() + item.value.as_ref().len();
        let row = Row {
            value: item.value.clone(),
            revision: Some(item.revision),
            ..answers::key(&key)
        };
        rows.push(row);
    }
    (rows, false)
}
