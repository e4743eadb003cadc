//! The changes of the configuration that no command asks for: its first version, edits of the members' files, and
//! automatic rollbacks.

use std::time::Duration;

use admin_client::{AdminClient, ClientError};
use health::Monitor;
use member_config::{ChangeError, LiveConfig};
use operator_api::config::Deployment;
use replication::{ConfigError, Feature};
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long an edit may wait without an alarm, and how long probes must fail before a rollback.
const GRACE: Duration = Duration::from_secs(3);
/// The pause after the leader has refused an edit.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// How long a starting member that has a leader waits for its files to be committed, before it serves clients anyway.
const START_WAIT: Duration = Duration::from_secs(5);
/// Replaces `START_WAIT` until all seeds have joined. They report their edits only once they have the restored data.
const SEEDS_WAIT: Duration = Duration::from_secs(60);

const HEALTH_PART: &str = "edited files";

/// Returns at once in a pod, where the operator is the only writer. `seeds` is how many this machine names.
pub(super) async fn follow(live: LiveConfig, monitor: Monitor, seeds: usize) {
    if live.effective().config.deployment() != Deployment::Pod {
        tokio::join!(write_files(&live, &monitor, seeds), roll_back(&live, &monitor));
    }
}

async fn write_files(live: &LiveConfig, monitor: &Monitor, seeds: usize) {
    let (health, mut settled_at) = (live.node().health(), Instant::now());
    // All members of `local` have the same files.
    let is_local = live.effective().config.deployment() == Deployment::Local;
    let mut unready_at = Instant::now();
    // The first seed of a restored group is its only member at first, and must not decide for the others.
    let mut awaited = (live.is_new() && seeds > 1).then_some(seeds);
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        let is_complete = awaited
            .take_if(|seeds| have_joined(*seeds, live, monitor))
            .is_some();
        if is_complete || !live.node().status().ready {
            unready_at = Instant::now();
        } else if unready_at.elapsed() >= awaited.map_or(START_WAIT, |_| SEEDS_WAIT) {
            live.stop_awaiting_edits();
        }
        let size = awaited.unwrap_or(0);
        let problem = match live.is_of_group() {
            true => submit_edits(live, monitor, is_local, size).await,
            false => store_first(live, monitor, is_local, size).await,
        };
        match problem {
            None => {
                settled_at = Instant::now();
                health.well(HEALTH_PART);
            }
            Some(problem) if settled_at.elapsed() >= GRACE => health.trouble(HEALTH_PART, problem),
            Some(_) => {}
        }
    }
}

/// Whether the group has `seeds` members with data. Learners count, because one may vote only after it has begun to serve.
fn have_joined(seeds: usize, live: &LiveConfig, monitor: &Monitor) -> bool {
    let (status, reports) = (live.node().status(), monitor.reports());
    let has_data = |id| {
        reports
            .iter()
            .any(|report| report.node_id == id && report.applied_index > 0)
    };
    let joined = status
        .members
        .iter()
        .filter(|member| member.voter || status.node_id == Some(member.id) || has_data(Some(member.id)));
    joined.count() >= seeds
}

/// Returns why the members' files cannot be stored. The group counts as having at least `size` members.
async fn store_first(live: &LiveConfig, monitor: &Monitor, is_local: bool, size: usize) -> Option<String> {
    let (node, own) = (live.node(), live.digests());
    let is_agreed = is_local
        || live.has_checked_files()
        || own.is_some() && monitor.has_majority(size, |other, _| other.options == own);
    if !(is_agreed && node.supports(Feature::ConfigWriters)) {
        return None;
    }
    let error = live
        .store_own_files()
        .await
        .err()
        .filter(|error| !matches!(error, ChangeError::NotLeader))?;
    sleep(RETRY_AFTER).await;
    Some(format!("the group cannot store the members' options: {error}"))
}

/// Returns why edits of this member's files are not in force. The group counts as having at least `size` members.
async fn submit_edits(live: &LiveConfig, monitor: &Monitor, is_local: bool, size: usize) -> Option<String> {
    let options = Vec::from_iter(live.edits().into_keys());
    if options.is_empty() {
        let overruled = monitor.overruled_options().join(", ");
        return (!overruled.is_empty()).then(|| format!("most members' files have another {overruled} than the group: correct them, or run `quorate-agent config apply` with one"));
    }
    let problem = |why: &dyn std::fmt::Display| {
        Some(format!(
            "this machine's edit of {} is not in force: {why}",
            options.join(", ")
        ))
    };
    let agreed = live.agreed_edit(|option, digest| {
        is_local || monitor.has_majority(size, |_, edits| edits.get(option) == Some(digest))
    });
    let Some(edit) = agreed else {
        return problem(
            &"make the same edit on most members and reload them, or run `quorate-agent config apply` with the file",
        );
    };
    let status = live.node().status();
    let Some(leader) = status
        .members
        .iter()
        .find(|member| Some(member.id) == status.leader)
    else {
        return problem(&"the group has no leader");
    };
    let (is_invalid, why) = if status.leader == status.node_id {
        let error = live.edit(edit).await.err()?;
        (
            matches!(
                error,
                ChangeError::Invalid(_) | ChangeError::Log(ConfigError::TooLarge(_))
            ),
            error.to_string(),
        )
    } else {
        let client = AdminClient::new(&leader.admin_address, live.keys().token());
        let error = client.edit_config(&edit).await.err()?;
        (
            matches!(&error, ClientError::Refused { status, .. } if status.is_client_error() && *status != 409),
            error.to_string(),
        )
    };
    if is_invalid {
        live.stop_awaiting_edits();
        sleep(RETRY_AFTER).await;
    }
    problem(&why)
}

async fn roll_back(live: &LiveConfig, monitor: &Monitor) {
    let (mut served_at, mut version) = (Instant::now(), 0);
    loop {
        base::next_tick(2 * CHECK_INTERVAL).await;
        let outage = monitor.verdict().locks_clients_out();
        live.note_outage(outage.is_some());
        if std::mem::replace(&mut version, live.status().version) != version || outage.is_none() {
            served_at = Instant::now();
        }
        match live
            .roll_back_if_due(outage.as_deref().filter(|_| served_at.elapsed() >= GRACE))
            .await
        {
            Ok(()) | Err(ChangeError::NotLeader) => {}
            Err(error) => tracing::warn!(%error, "cannot roll the configuration back; retrying"),
        }
    }
}
