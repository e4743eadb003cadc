//! etcd's alarms: those that an administrator has raised, and that of a store that refuses writes for its quota.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_core::{Alarm, AlarmKind};
use tokio::time::Instant;

use super::Writes;
use crate::requests::quota::Usage;

/// The store counts as full when less than `1 / FULL_PART` of its quota is free. A margin is needed because writes that
/// do not fit are refused, so the quota is rarely reached exactly.
const FULL_PART: u64 = 1000;
/// How long a refused write keeps the alarm raised. Smaller writes may still fit.
const REFUSAL_COUNTS_FOR: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_PART: &str = "quota";
const RAISED_HEALTH_PART: &str = "alarms";

/// When this member last refused a write for the quota, and how many bytes were free then.
pub(super) type LastRefusal = Option<(Instant, u64)>;

impl Writes {
    pub(super) fn usage(&self) -> Usage {
        let quota = self.limits.quota();
        self.replica.local(|state| quota.usage(state))
    }

    /// The raised alarms that this member has applied, and `NOSPACE` for this member if it is out of space.
    #[must_use]
    pub fn alarms(&self) -> BTreeSet<Alarm> {
        let mut alarms = self.replica.local(|state| state.alarms().clone());
        alarms.extend(self.is_out_of_space().then(|| Alarm {
            kind: AlarmKind::NoSpace,
            member: self.replica.id(),
        }));
        alarms
    }

    /// Whether the store is full, or this member has refused a write within the last minute and no space was freed since.
    fn is_out_of_space(&self) -> bool {
        let usage = self.usage();
        let free = usage.free();
        free <= usage.limit / FULL_PART
            || self
                .last_refusal
                .borrow()
                .is_some_and(|(at, then)| at.elapsed() < REFUSAL_COUNTS_FOR && free <= then)
    }

    /// Forgets the last refused write.
    pub fn forget_refusal(&self) {
        self.last_refusal.send_replace(None);
    }

    /// Shows the alarms in the member's health. Never returns.
    pub(crate) async fn report_quota(&self) {
        let health = self.replica.health();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let limit = self.usage().limit_name;
            match self.is_out_of_space() {
                true => health.trouble(
                    HEALTH_PART,
                    format!("the store refuses writes for lack of space: delete data, or raise {limit}"),
                ),
                false => health.well(HEALTH_PART),
            }
            match self.replica.local(|state| state.alarms().first().copied()) {
                Some(alarm) => health.trouble(
                    RAISED_HEALTH_PART,
                    format!(
                        "the store refuses writes because the alarm {} was raised: `etcdctl alarm disarm` ends it",
                        alarm.kind.name()
                    ),
                ),
                None => health.well(RAISED_HEALTH_PART),
            }
        }
    }
}
