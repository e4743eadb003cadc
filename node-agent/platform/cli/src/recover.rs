//! `quorate-agent recover`: disaster recovery. It creates a new group from the data of one surviving member.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use admin_client::ClientError;
use anyhow::{Context, anyhow};
use futures::future::try_join_all;
use operator_api::admin::{Difference, Recover};
use operator_api::membership::recovery;
use operator_api::{MemberStatus, ServiceKind};

use crate::change::Changes;
use crate::listing::request_statuses;
use crate::output;
use crate::target::Target;

/// The arguments of `quorate-agent recover`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The same as --service.
    #[arg(value_name = "SERVICE", conflicts_with = "service")]
    positional_service: Option<ServiceKind>,
    /// The survivor that becomes the new group, by name or node ID; by default the one with the newest log.
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Recover even though unreachable members may still have their data. Use it only if they are powered off or
    /// permanently lost. If all disks are damaged, it also accepts the loss that the command reports without it.
    #[arg(long)]
    force: bool,
    /// Recover even though the group's archive has later changes than the survivor, or cannot be read.
    #[arg(long)]
    ignore_archive: bool,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    target: Target,
}

/// Checks that the group has lost its quorum, recovers it, and waits until the new group has a leader.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let service = args.target.service(args.positional_service).await?;
    let answers = request_statuses(&args.target.leader(service)?, service).await;
    if let Some(word) = args.member.as_ref().filter(|_| !answers.is_empty()) {
        expect_known(word, answers.iter().map(|(_, status)| status))?;
    }
    let quorum = recovery::quorum(answers.iter().map(|(_, status)| status));
    let outage = quorum.recoverable(args.force).map_err(|why| anyhow!(why))?;
    let client = |member: &MemberStatus| {
        let found = answers.iter().find(|(_, status)| status == member);
        &found.expect("every survivor has answered").0
    };
    let holdings = outage.survivors.iter().map(|survivor| async {
        let holdings = client(survivor).holdings().await;
        holdings.with_context(|| format!("requesting the log position of {}", survivor.name))
    });
    let holdings = try_join_all(holdings).await?;
    let wanted = args.member.as_deref().map(|word| {
        let survivors = || outage.survivors.iter();
        let with_id = || survivors().find(|status| status.node_id.is_some_and(|id| word.parse() == Ok(id)));
        let found = survivors().find(|status| status.name == word).or_else(with_id);
        found.map_or(word, |status| status.name.as_str())
    });
    let survivor = outage.choose(&holdings, wanted);
    let survivor = survivor.map_err(|why| anyhow!(why))?;
    let (client, name) = (client(survivor), &survivor.name);
    if !args.ignore_archive {
        let compared = client.check_archive().await;
        compared.with_context(|| format!("{name} is not recovered without --ignore-archive"))?;
    }
    let report = recovery::quarantine_report(survivor);
    let changes = &args.changes;
    // What a recovery loses must not vanish with --check or --json.
    let tell = |text: &str| match changes.are_wanted() {
        true => write!(output::stderr(), "{text}"),
        false => write!(output::stdout(), "{text}"),
    };
    if let Some(report) = &report {
        tell(&format!("{report}\n"))?;
    }
    let (former, next) = (
        outage.group_id.to_owned(),
        format!("a new one with the data of {name}"),
    );
    if !changes.are_due([Difference::new("group", "UUID", Some(former), Some(next))]) {
        return changes.finish();
    }
    let request = Recover {
        group_id: outage.group_id.to_owned(),
    };
    match client.recover(&request).await {
        // A missing response is not a failure: recovery restarts the member, possibly before it has responded.
        Ok(()) | Err(ClientError::Unreachable { .. }) => {}
        Err(error) => return Err(error).with_context(|| format!("asking {name} to recover")),
    }
    let group = client.wait_for_recovery(survivor, POLL_INTERVAL).await?;
    if report.is_some() {
        tell(&crate::status::alarms(&client.status().await))?;
    }
    let missing = recovery::missing_files_advice(&client.holdings().await?);
    tell(&format!(
        "{name} leads the new group {group}, with all that it could load of the group {}.\n\
         The other machines join it when their agents run; `quorate-agent status` shows them.\n{missing}",
        outage.group_id
    ))?;
    changes.finish()
}

/// Fails unless one of the `statuses` knows the member with this name or node ID.
fn expect_known<'a>(word: &str, mut statuses: impl Iterator<Item = &'a MemberStatus>) -> anyhow::Result<()> {
    let is_meant =
        |name: &str, id| name == word || word.parse::<u64>().is_ok_and(|number| Some(number) == id);
    let is_known = statuses.any(|status| {
        let mut listed = status.detail.iter().flat_map(|detail| &detail.members);
        is_meant(&status.name, status.node_id)
            || listed.any(|member| is_meant(&member.name, Some(member.node_id)))
    });
    anyhow::ensure!(
        is_known,
        "no member that responds knows a member {word}; `quorate-agent status` lists them"
    );
    Ok(())
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    #[test]
    fn commands_know_the_alarm_of_a_failed_recovery() {
        assert_eq!(super::recovery::RECOVERY_FAILED, replication::RECOVERY_FAILED);
    }

    #[test]
    fn planner_knows_the_alarm_of_a_repair_in_place() {
        assert_eq!(super::recovery::KEEPS_NODE_ID, replication::KEEPS_NODE_ID);
    }
}
