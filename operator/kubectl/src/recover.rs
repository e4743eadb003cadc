//! `kubectl quorate recover`: disaster recovery after the loss of the quorum. Does I/O.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::future::try_join_all;
use kube::Client;
use operator_api::admin::{Holdings, Recover};
use operator_api::membership::recovery;

use crate::commands;
use crate::gather::Selection;
use crate::port_forward::{self, Member};
use crate::view::Group;

/// Arguments of `kubectl quorate recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the resource.
    pub name: String,
    /// The survivor that becomes the new group; by default the one with the newest log.
    #[arg(long, value_name = "POD")]
    member: Option<String>,
    /// Recover even though unreachable members may still have their data. Use it only if their nodes are gone for good.
    /// If all disks are damaged, it also accepts the loss that the command reports without it.
    #[arg(long)]
    force: bool,
    /// Recover even though the group's archive has later changes than the survivor, or cannot be read.
    #[arg(long)]
    ignore_archive: bool,
}

/// Creates a new group from a survivor, and waits until the survivor is its leader. The operator then adds the other
/// members.
pub(crate) async fn recover(client: &Client, selection: &Selection, args: &Args) -> anyhow::Result<String> {
    let group = commands::one(client, selection).await?;
    let outage = group
        .quorum()
        .recoverable(args.force)
        .map_err(|why| anyhow!(why))?;
    let token = port_forward::token(client, &group.namespace, &group.name).await?;
    let asked = outage.survivors.iter();
    let asked = asked.map(|survivor| holdings(member(client, &group, &survivor.name), &token));
    let held = try_join_all(asked).await?;
    let survivor = outage.choose(&held, args.member.as_deref());
    let survivor = survivor.map_err(|why| anyhow!(why))?;
    let (name, pod) = (&survivor.name, member(client, &group, &survivor.name));
    if !args.ignore_archive {
        let compared = pod.admin(&token).check_archive().await;
        compared.with_context(|| format!("{name} is not recovered without --ignore-archive"))?;
    }
    let request = Recover {
        group_id: outage.group_id.to_owned(),
    };
    let asked = pod.admin(&token).recover(&request).await;
    asked.with_context(|| format!("sending the recovery request to {name}"))?;
    let new = pod
        .admin(&token)
        .wait_for_recovery(survivor, POLL_INTERVAL)
        .await?;
    let report = recovery::quarantine_report(survivor).map_or_else(String::new, |report| report + "\n");
    let mut output = format!(
        "{report}{name} leads the new group {new}, with all that it held of the group {}.\n",
        outage.group_id
    );
    if group.is_paused {
        writeln!(
            output,
            "The resource is paused: no other member joins the new group until you run `{}`.",
            group.command("resume")
        )?;
    }
    for gone in &outage.unreachable {
        let replace = group.command("replace");
        writeln!(
            output,
            "If the node of {gone} is gone for good, run `{replace} {gone}`."
        )?;
    }
    Ok(output + &recovery::missing_files_advice(&holdings(pod, &token).await?))
}

pub(crate) fn member<'a>(client: &'a Client, group: &'a Group, name: &'a str) -> Member<'a> {
    Member {
        client,
        namespace: &group.namespace,
        name,
    }
}

async fn holdings(member: Member<'_>, token: &str) -> anyhow::Result<Holdings> {
    let holdings = member.admin_for_bulk(token).holdings().await;
    holdings.with_context(|| format!("requesting the recovery state of {}", member.name))
}

const POLL_INTERVAL: Duration = Duration::from_millis(300);
