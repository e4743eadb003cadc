//! The changes of the configuration that no command asks for: its first version, edits of the members' files, and
//! automatic rollbacks.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{AdminClient, ClientError};
use operator_api::admin::config::{EditConfig, Writer};
use operator_api::config::Deployment;
use replication::ConfigError;
use tokio::time::{Instant, sleep};

use crate::config::{ChangeError, LiveConfig};
use crate::health::Monitor;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long the files may differ from the group without a finding, and how long probes must fail before a rollback.
const GRACE: Duration = Duration::from_secs(3);
/// How long an edit may take to reach all machines before that finding degrades the group.
const ROLLOUT: Duration = Duration::from_secs(300);
/// The pause after the leader has refused an edit.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// How long a starting member that has a leader waits for its files to be committed, before it serves clients anyway.
const START_WAIT: Duration = Duration::from_secs(5);

const HEALTH_PART: &str = "edited files";
const ADDRESSES_HEALTH_PART: &str = "virtual IP that differs";
const OR_APPLY: &str = ", or run `quorate-agent config apply` with the file";

/// Why the files are not in force, by how long that may last without an alarm.
type Problems = BTreeMap<Duration, Vec<String>>;

/// Returns at once in a pod, where the operator is the only writer.
pub(super) async fn follow(live: LiveConfig, monitor: Monitor) {
    if live.effective().config.deployment() != Deployment::Pod {
        tokio::join!(write_files(&live, &monitor), roll_back(&live, &monitor));
    }
}

async fn write_files(live: &LiveConfig, monitor: &Monitor) {
    let mut since = BTreeMap::new();
    // All members of `local` have the same files.
    let is_local = live.effective().config.deployment() == Deployment::Local;
    let mut unready_at = Instant::now();
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        if !live.node().status().ready {
            unready_at = Instant::now();
        } else if unready_at.elapsed() >= START_WAIT {
            live.stop_awaiting_edits();
        }
        let mut problems = submit_edits(live, monitor, is_local).await;
        let unstored = store_first(live, monitor, is_local).await;
        for why in unstored.into_iter().chain(report_differences(live, monitor)) {
            problems.entry(GRACE).or_default().push(why);
        }
        since.retain(|patience, _| problems.contains_key(patience));
        let (mut alarms, mut notices) = (Vec::new(), Vec::new());
        for (patience, texts) in problems {
            match since.entry(patience).or_insert_with(Instant::now).elapsed() {
                lasts if lasts >= patience => alarms.extend(texts),
                lasts if lasts >= GRACE => notices.extend(texts),
                _ => {}
            }
        }
        monitor.notice_files(notices);
        match alarms.is_empty() {
            true => live.node().health().well(HEALTH_PART),
            false => live.node().health().trouble(HEALTH_PART, alarms.join("; ")),
        }
    }
}

/// Returns why the members' files cannot be stored.
async fn store_first(live: &LiveConfig, monitor: &Monitor, is_local: bool) -> Option<String> {
    let own = live.compared().running.clone();
    let is_agreed = is_local
        || live.has_checked_files()
        || own.is_some() && monitor.tally(|other, _| other.options == own).is_majority(false);
    if live.is_of_group() || !is_agreed {
        return None;
    }
    // A group without options begins with those of its leader's files.
    let mut nothing = EditConfig::default();
    (nothing.writer, nothing.comment) = (Writer::File, "the members' files".to_owned());
    let error = live
        .edit(nothing)
        .await
        .err()
        .filter(|error| !matches!(error, ChangeError::NotLeader))?;
    sleep(RETRY_AFTER).await;
    Some(format!("the group cannot store the members' options: {error}"))
}

/// Returns how the members' files differ while the group stores no options.
fn report_differences(live: &LiveConfig, monitor: &Monitor) -> Option<String> {
    let (differences, health) = (monitor.differences(), live.node().health());
    match differences
        .get("addresses")
        .is_some_and(|others| 2 * others.len() > live.node().status().members.len())
    {
        true => health.ineligible(
            ADDRESSES_HEALTH_PART,
            "most members have other virtual IPs, so this one avoids leading",
        ),
        false => health.well(ADDRESSES_HEALTH_PART),
    }
    let described = differences
        .iter()
        .map(|(option, names)| format!("{option} (from {})", names.join(", ")));
    let described = described.reduce(|all, next| format!("{all} and {next}"))?;
    Some(format!(
        "this machine's files differ in {described}, so a failover would change the service: make them equal and reload{OR_APPLY}"
    ))
}

/// Submits the edits of this member's files that have a majority.
async fn submit_edits(live: &LiveConfig, monitor: &Monitor, is_local: bool) -> Problems {
    let (files, mut problems) = (live.compared(), Problems::new());
    for edit in &files.found.edits {
        let tally = monitor.tally(|_, other| other.has(edit));
        let (patience, why) = match &edit.held {
            Some(why) => (GRACE, why.clone()),
            None if is_local || edit.votes.is_empty() || tally.is_majority(edit.is_urgent) => {
                match submit(live, live.request_for(&files, edit)).await {
                    Some(why) => (GRACE, why),
                    None => continue,
                }
            }
            None => (
                ROLLOUT,
                format!("make the same edit on most members and reload them{OR_APPLY}"),
            ),
        };
        let options = Vec::from_iter(edit.options.iter().cloned()).join(", ");
        problems
            .entry(patience)
            .or_default()
            .push(format!("this machine's edit of {options} is not in force: {why}"));
    }
    let stale = files.found.stale.iter().map(|(option, digest)| {
        // If most members are stale, no edit is on its way: a rollback or a restore has overruled the files.
        let tally = monitor.tally(|_, other| other.stale.get(option) == Some(digest));
        (if tally.is_majority(false) { GRACE } else { ROLLOUT }, option)
    });
    let mut differing = Problems::new();
    for (patience, option) in stale.chain(
        files
            .found
            .overridden
            .keys()
            .map(|option| (Duration::MAX, option)),
    ) {
        differing.entry(patience).or_default().push(option.clone());
    }
    for (patience, options) in differing {
        // Applying a file keeps the options that it omits and that a command has set.
        let or_apply = if patience == Duration::MAX { "" } else { OR_APPLY };
        problems.entry(patience).or_default().push(format!(
            "this machine's files have another {} than the group: update them from `quorate-agent config show`{or_apply}",
            options.join(", ")
        ));
    }
    problems
}

/// Returns why the leader has not committed the edit.
async fn submit(live: &LiveConfig, edit: EditConfig) -> Option<String> {
    let status = live.node().status();
    let Some(leader) = status
        .members
        .iter()
        .find(|member| Some(member.id) == status.leader)
    else {
        return Some("the group has no leader".to_owned());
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
    Some(why)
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
