//! The changes of the configuration that no command asks for: its first version, edits of the members' files, and
//! automatic rollbacks.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{AdminClient, ClientError};
use operator_api::admin::config::{EditConfig, FilesRequest, Writer};
use operator_api::config::Deployment;
use replication::ConfigError;
use tokio::time::{Instant, sleep};

use crate::config::{ChangeError, Difference, LiveConfig, Step};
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
        let mut problems = Problems::new();
        let steps = submit_differences(live, monitor, FilesRequest::default()).await;
        let is_invalid = steps.iter().any(|step| matches!(step, Step::Invalid(_)));
        for step in steps {
            let (patience, text) = match step {
                Step::None | Step::Submit => continue,
                Step::Refuse(text) | Step::Invalid(text) => (Duration::ZERO, text),
                Step::Held(why) => (Duration::ZERO, Step::advice(&why)),
                Step::Failed(text) => (GRACE, text),
                Step::Wait(text) => (ROLLOUT, text),
                Step::Note(text) => (Duration::MAX, text),
            };
            problems.entry(patience).or_default().push(text);
        }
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
        if is_invalid {
            sleep(RETRY_AFTER).await;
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
        "this machine's files differ in {described}, so a failover would change the service: make them equal and reload"
    ))
}

/// Submits the differences that are due, and returns what stands in the way of the others. A submitted one waits until this
/// member has the new version.
pub(super) async fn submit_differences(
    live: &LiveConfig,
    monitor: &Monitor,
    asked: FilesRequest,
) -> Vec<Step> {
    let (files, mut steps) = (live.compared(), Vec::new());
    for difference in &files.found.differences {
        let tally = monitor.tally(|_, other| difference.vote.iter().all(|vote| other.votes.contains(vote)));
        steps.push(match difference.step(tally, asked) {
            Step::Submit => submit(live, live.request_for(&files, difference), difference).await,
            step => step,
        });
    }
    steps
}

async fn submit(live: &LiveConfig, edit: EditConfig, difference: &Difference) -> Step {
    let status = live.node().status();
    let leader = status
        .members
        .iter()
        .find(|member| Some(member.id) == status.leader);
    let failure = match leader {
        None => Some((false, "the group has no leader".to_owned())),
        Some(_) if status.leader == status.node_id => live.edit(edit).await.err().map(|error| {
            let is_invalid = matches!(
                error,
                ChangeError::Invalid(_) | ChangeError::Log(ConfigError::TooLarge(_))
            );
            (is_invalid, error.to_string())
        }),
        Some(leader) => {
            let client = AdminClient::new(&leader.admin_address, live.keys().token());
            client.edit_config(&edit).await.err().map(|error| {
                let is_invalid =
                    matches!(&error, ClientError::Refused { status, .. } if status.is_client_error() && *status != 409);
                (is_invalid, error.to_string())
            })
        }
    };
    match failure {
        None => Step::Submit,
        Some((false, why)) => Step::Failed(difference.not_in_force(&why)),
        Some((true, why)) => {
            live.stop_awaiting_edits();
            Step::Invalid(difference.not_in_force(&why))
        }
    }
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
