//! Automatic leadership transfer: a leader hands over as soon as a voter with a better [`Rank`] is up to date, and
//! when its own network or its pauses keep it from serving although the other voters could.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{info, warn};

use crate::contract::eligibility::Rank;
use crate::contract::group::NodeId;
use crate::member::Member;
use crate::membership::hold_down::{HOLD_DOWN_MAX, HoldDown, Office, Pausing};
use crate::membership::transfer::{candidates, transfer};
use crate::raft::running::Running;
use crate::storage::progress::Stall;
use crate::storage::types::is_quorum;
use crate::transport::dial::ROUND_TRIP_MAX;

/// How often a leader compares its rank with those of the other voters.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The same for a leader that can serve.
const SERVING_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a voter with a higher priority must have been up to date before a leader that serves makes way for it. A
/// machine that keeps failing thus does not cause one transfer after the other.
const PREEMPT_DELAY: Duration = Duration::from_secs(10);
/// How long a leader may be unable to open a port. The former leader may still hold it, if both run on one machine.
const DOWN_GRACE: Duration = Duration::from_secs(1);
/// How long a leader may neither commit nor send while entries wait. Followers whose disks are the cause report that sooner.
const STUCK_MAX: Duration = Duration::from_secs(6);
/// The part of the member's health that reports a hold-down.
const HEALTH_PART: &str = "leadership";
/// The part that reports the pauses for which it has given up leadership.
const PAUSES_PART: &str = "pauses";

/// Transfers leadership whenever this member leads and a better voter exists. Returns when Raft shuts down.
pub(crate) async fn follow(member: Arc<Member>, running: Running) {
    let (mut role, mut network) = (running.raft.server_metrics(), OwnNetwork::default());
    let (mut timer, mut hold_down) = (HandoverTimer::default(), HoldDown::default());
    let (mut pausing, pauses) = (Pausing::default(), &running.delays.pauses);
    let mut led = None;
    loop {
        // The clock is read after the role, so that it shows a pause that has changed the role.
        let term = {
            let role = role.borrow_and_update();
            (role.state == ServerState::Leader).then_some(role.vote.leader_id.term)
        };
        let now = Instant::now();
        if std::mem::replace(&mut led, term) != term {
            (timer, network) = Default::default();
        }
        if hold_down.ends(now) {
            member.eligibility.hold_down(false);
            member.health.well(HEALTH_PART);
        }
        let has_lease = running.lease.is_valid();
        let office = term.map(|term| Office { term, has_lease });
        let ceiling = pausing.ceiling(office, pauses.last_end(now), pauses.recurring(now).is_some(), now);
        set_ceiling(&member, ceiling);
        if office.is_none() {
            let next = match ceiling {
                Rank::FIRST => hold_down.until().unwrap_or(now + HOLD_DOWN_MAX),
                _ => now + SERVING_CHECK_INTERVAL,
            };
            if let Ok(Err(_)) = timeout_at(next, role.changed()).await {
                return;
            }
            continue;
        }
        let mut own = member.eligibility.rank();
        let mut down = member
            .health
            .why_down()
            .filter(|_| !member.health.is_ineligible());
        let ranked = candidates(&running.raft.metrics().borrow_watched(), &running);
        let interval = if own.is_able() {
            SERVING_CHECK_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        let is_replaceable = is_replaceable(&running, &ranked);
        if let Some(why) = network.fault(&running, &ranked, is_replaceable, interval) {
            (own, down) = (own.min(Rank::Unable), Some(why.to_owned()));
        }
        pausing.sample(is_replaceable && running.delays.holds_group_back(now), now);
        let best = ranked.first().and_then(|(id, rank)| Some((*id, (*rank)?)));
        if let Some(to) = timer.due(own, down.is_some(), best, Instant::now()) {
            if let Some(why) = down {
                let seconds = hold_down.begin(Instant::now()).as_secs();
                member.eligibility.hold_down(true);
                let alarm = format!("this member gave up leadership, and avoids it for {seconds} s: {why}");
                member.health.trouble(HEALTH_PART, alarm);
            }
            info!(to, own_rank = %own, "another voter is more eligible to lead");
            if let Err(error) = transfer(&member, Some(to)).await {
                warn!(to, %error, "the transfer to a more eligible voter failed");
            }
            timer = HandoverTimer::default();
        }
        // A deposed leader must report its new rank before its successor chooses the target of a transfer.
        if let Ok(Err(_)) = timeout(interval, role.changed()).await {
            return;
        }
    }
}

/// Limits the member's rank to what its pauses allow, and raises an alarm if they keep it from leading.
fn set_ceiling(member: &Member, ceiling: Rank) {
    member.eligibility.set_ceiling(ceiling);
    match ceiling {
        Rank::Unable => member.health.trouble(
            PAUSES_PART,
            "this member keeps pausing, and has given up leadership: check its CPU and its memory",
        ),
        _ => member.health.well(PAUSES_PART),
    }
}

/// Whether the other voters are a sound quorum.
fn is_replaceable(running: &Running, ranked: &[(NodeId, Option<Rank>)]) -> bool {
    let members = running
        .raft
        .server_metrics()
        .borrow_watched()
        .membership_config
        .clone();
    is_quorum(&members, |voter| {
        ranked
            .iter()
            .any(|(id, rank)| id == voter && rank.is_some_and(|rank| rank != Rank::Unable))
    })
}

/// Watches for the faults of a leader's network that let enough of its heartbeats through.
#[derive(Debug, Default)]
struct OwnNetwork {
    commits: Stall,
    calls: Stall,
    reports: Stall,
}

impl OwnNetwork {
    /// Takes a sample, `interval` after the last. Returns a lasting fault, if this leader `is_replaceable`.
    fn fault(
        &self,
        running: &Running,
        ranked: &[(NodeId, Option<Rank>)],
        is_replaceable: bool,
        interval: Duration,
    ) -> Option<&'static str> {
        let (members, committed, last) = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.membership_config.clone(),
                metrics.local_committed.map(|id| id.index),
                metrics.last_log_index,
            )
        };
        let drained = ranked.iter().map(|(id, _)| running.peers.log_drains(*id).count());
        let drained = drained.sum::<u64>();
        let progress = committed.unwrap_or(0) + drained;
        // Heartbeats keep their own connection open at any distance, but those for forwarded requests time out.
        let is_reached = is_quorum(&members, |voter| {
            *voter == running.identity.node_id || running.delays.responds_within(*voter, ROUND_TRIP_MAX)
        });
        // A report fills a packet, as clients' requests may. A link that carries a backlog may merely delay it.
        let hears_quorum = is_quorum(&members, |voter| !running.peers.is_report_lost(*voter));
        let faults = [
            (
                self.commits
                    .sample(interval, progress, is_replaceable && last > committed),
                "its log entries did not reach the other members: check its network and its MTU",
            ),
            (
                self.calls.sample(interval, 0, is_replaceable && !is_reached),
                "it responded too slowly for the other members' requests: check its network",
            ),
            (
                self.reports
                    .sample(interval, drained, is_replaceable && !hears_quorum),
                "full-sized packets did not reach it: check its network and its MTU",
            ),
        ];
        let limit = running.delays.stretch(STUCK_MAX);
        faults
            .into_iter()
            .find(|(lasts, _)| *lasts >= limit)
            .map(|(_, why)| why)
    }
}

/// Decides when a leader hands over.
#[derive(Debug, Default)]
struct HandoverTimer {
    /// The rank of the best voter, and since when it has been better than the leader's.
    better: Option<(Rank, Instant)>,
    /// Since when the leader's service has been down.
    down_since: Option<Instant>,
}

impl HandoverTimer {
    /// The voter to transfer leadership to now, if any. `best` is the best other voter that is up to date.
    fn due(
        &mut self,
        own: Rank,
        is_down: bool,
        best: Option<(NodeId, Rank)>,
        now: Instant,
    ) -> Option<NodeId> {
        self.down_since = is_down.then(|| self.down_since.unwrap_or(now));
        let best = best.filter(|(_, rank)| *rank > own);
        let known = self.better.take();
        let (id, rank) = best?;
        let since = known
            .filter(|(known, _)| *known == rank)
            .map_or(now, |(_, since)| since);
        self.better = Some((rank, since));
        let due = match self.down_since {
            _ if own.is_able() => since + PREEMPT_DELAY,
            Some(down_since) if own == Rank::Unable => down_since + DOWN_GRACE,
            _ => now,
        };
        (due <= now).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The millisecond at which a leader hands over, if `best` gives the best voter's rank at each time.
    fn hands_over(own: Rank, is_down: bool, best: impl Fn(u64) -> Option<Rank>) -> Option<u64> {
        let (start, mut timer) = (Instant::now(), HandoverTimer::default());
        (0..60_000).step_by(100).find(|ms| {
            let now = start + Duration::from_millis(*ms);
            timer
                .due(own, is_down, best(*ms).map(|rank| (2, rank)), now)
                .is_some()
        })
    }

    #[test]
    fn leader_hands_over_only_to_a_better_voter_and_the_sooner_the_worse_it_serves() {
        use Rank::{Able, Unable, Witness};
        for (own, is_down, best, expected) in [
            (Able(100), false, Able(100), None),
            (Able(100), false, Able(101), Some(10_000)),
            (Unable, false, Able(1), Some(0)),
            (Unable, true, Able(1), Some(1000)),
            (Unable, false, Unable, None),
            (Unable, false, Witness, None),
            (Witness, false, Unable, Some(0)),
        ] {
            assert_eq!(
                hands_over(own, is_down, |_| Some(best)),
                expected,
                "{own} and {best}"
            );
        }
        let flapping = |ms| (ms % 9000 != 0).then_some(Able(200));
        assert_eq!(hands_over(Able(100), false, flapping), None);
    }
}
