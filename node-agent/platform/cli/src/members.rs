//! `quorate-agent members`: lists and changes the membership of a group.

use std::fmt::Write as _;
use std::io::Write;
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::{Context, anyhow, bail, ensure};
use operator_api::MemberStatus;
use operator_api::admin::{Difference, GroupMember, MemberRef};
use operator_api::config::ServiceKind;
use operator_api::membership::recovery::check_removal;

use crate::change::Changes;
use crate::listing;
use crate::output;
use crate::table;
use crate::target::Target;

/// The arguments of `quorate-agent members`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON, or `changed` and `changes`.
    #[arg(long, global = true)]
    json: bool,
    /// Print what would change, and change nothing. Exit status: 0 if nothing, and otherwise 3.
    #[arg(long, global = true)]
    check: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Command {
    /// List the members.
    Ls,
    /// Transfer leadership to another member. TCP clients of a virtual IP are disconnected.
    ///
    /// TFTP transfers continue, and clients at a member's own address stay connected. A virtual IP moves to the new
    /// leader, so its chat users, watchers and HTTP downloads must reconnect. Chat users keep their nicks.
    Transfer {
        /// The name or node ID of the new leader; without it the leader chooses a member that has caught up.
        member: Option<String>,
    },
    /// Remove a member permanently. Its node id is never used again.
    Remove {
        /// Its name or node ID, as `members ls` lists them.
        member: String,
    },
    /// Remove a member whose machine is lost, so that a new machine can replace it.
    Replace {
        /// Its name or node ID, as `members ls` lists them.
        member: String,
    },
    /// Remove an edge cache that is gone for good from the group's verdict.
    ForgetCache {
        /// Its name, as `status` reports it.
        name: String,
    },
}

/// Runs the command against the leader.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let service = args.target.service_or(ServiceKind::USUAL_FOR_MEMBERS).await?;
    let (leader, changes) = (args.target.leader(service)?, Changes::new(args.check, args.json));
    match args.command {
        Command::Ls => {
            let leader = listing::source(&leader, service).await?;
            let (status, members) = members(&leader).await?;
            let text = if args.json {
                listing::json(&members, leader.is_stale())?
            } else {
                render(&status, &members)
            };
            output::stdout().write_all(text.as_bytes())?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Transfer { member } => transfer(&leader, member.as_deref(), &changes).await?,
        Command::Remove { member } => {
            let (status, members) = members(&leader).await?;
            remove(&leader, &status, (&member, find(&members, &member)?), &changes).await?;
        }
        Command::Replace { member } => replace(&leader, &member, &changes).await?,
        Command::ForgetCache { name } => forget_cache(&leader, &name, &changes).await?,
    }
    changes.finish()
}

async fn transfer(leader: &Leader, word: Option<&str>, changes: &Changes) -> anyhow::Result<()> {
    let (before, listed) = members(leader).await?;
    let named = word.map(|word| {
        find(&listed, word)?
            .with_context(|| format!("the group has no member {word}; `quorate-agent members ls` lists them"))
    });
    let named = named.transpose()?;
    let id = named.map(|member| member.node_id);
    if id.is_some() && before.node_id == id {
        return Ok(changes.say(format!("{} leads already", before.name))?);
    }
    let mut next = named.map_or("another member", |member| &member.name).to_owned();
    if !changes.check {
        let former = before.node_id;
        let transferred = leader.ask(|client, attempt| async move {
            // If an attempt got no response and another member leads now, the transfer succeeded. A retry
            // would move leadership a second time.
            if id.is_none() && attempt > 0 && client.status().await?.node_id != former {
                return Ok(());
            }
            client.transfer(&MemberRef { node_id: id }).await
        });
        transferred.await?;
        let (after, _) = members(leader).await?;
        changes.say(format!("{} leads now, in term {}", after.name, after.term))?;
        next = after.name;
    }
    changes.note([Difference::new("group", "leader", Some(before.name), Some(next))]);
    Ok(())
}

/// Finds a member by its node ID, or else by its name.
fn find<'a>(members: &'a [GroupMember], word: &str) -> anyhow::Result<Option<&'a GroupMember>> {
    // A number is never a name: the retry of a removal must not hit another member.
    let id = word.parse::<u64>().ok();
    let is_meant = |member: &&GroupMember| id.map_or(member.name == word, |id| member.node_id == id);
    match Vec::from_iter(members.iter().filter(is_meant))[..] {
        [member] => Ok(Some(member)),
        [] => Ok(None),
        _ => bail!("several members are named {word}: give a node ID from `quorate-agent members ls`"),
    }
}

/// Removes the member that `word` names, unless the group would lose its quorum. `status` is the status that the leader
/// reported. Returns whether it has.
async fn remove(
    leader: &Leader,
    status: &MemberStatus,
    (word, member): (&str, Option<&GroupMember>),
    changes: &Changes,
) -> anyhow::Result<bool> {
    member
        .map_or(Ok(()), |member| check_removal(status, member))
        .map_err(|why| anyhow!(why))?;
    let is_due = changes.is_removal_due(&format!("member {word}"), member.is_some())?;
    if let Some(GroupMember { name, node_id, .. }) = member.filter(|_| is_due) {
        let node = &MemberRef {
            node_id: Some(*node_id),
        };
        leader
            .ask(|client, _| async move { client.remove(node).await })
            .await?;
        changes.say(format!("{name} (node id {node_id}) is no longer a member"))?;
    }
    Ok(is_due)
}

async fn replace(leader: &Leader, name: &str, changes: &Changes) -> anyhow::Result<()> {
    let (status, members) = members(leader).await?;
    // Scripts pass a name here, which may be a number.
    let named = members.iter().find(|member| member.name == name);
    let member = named.map_or_else(|| find(&members, name), |member| Ok(Some(member)))?;
    ensure!(
        member.is_none_or(|member| member.away.is_some()),
        "{name} still responds to the leader: stop its agent first, or it will rejoin"
    );
    if remove(leader, &status, (name, member), changes).await? {
        changes.say(format!(
            "Members left: {}. If the new machine does not run yet, start it with the same configuration: it joins by itself.",
            members.len() - 1
        ))?;
    }
    Ok(())
}

async fn forget_cache(leader: &Leader, name: &str, changes: &Changes) -> anyhow::Result<()> {
    let (_, members) = members(leader).await?;
    let outcomes = members.iter().map(async |member| {
        let client = leader.client_at(&member.admin_address);
        let known = match changes.check {
            true => client.knows_cache(name).await,
            false => client.forget_cache(name).await,
        };
        known.with_context(|| {
            format!(
                "{} may still expect the edge cache: repeat this when it runs this version",
                member.name
            )
        })
    });
    let known: anyhow::Result<Vec<_>> = futures::future::join_all(outcomes).await.into_iter().collect();
    if changes.is_removal_due(&format!("edge cache {name}"), known?.contains(&true))? {
        changes.say(format!(
            "the verdict no longer covers {name}, unless it reports again"
        ))?;
    }
    Ok(())
}

/// Returns the leader's status and its member list.
async fn members(leader: &Leader) -> anyhow::Result<(MemberStatus, Vec<GroupMember>)> {
    let status = leader.status().await?;
    let members = status
        .detail
        .as_ref()
        .context("the leader's status lists no members")?
        .members
        .clone();
    Ok((status, members))
}

fn render(leader: &MemberStatus, members: &[GroupMember]) -> String {
    let last = leader.detail.as_ref().map_or(0, |detail| detail.last_log_index);
    let rows: Vec<_> = members
        .iter()
        .map(|member| {
            let role = match (
                Some(member.node_id) == leader.node_id && leader.leads(),
                member.voter,
            ) {
                _ if member.away.is_some() => "down",
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "learner",
            };
            let lag = member
                .matched_index
                .map(|matched| last.saturating_sub(matched).to_string());
            [
                member.node_id.to_string(),
                member.name.clone(),
                role.to_owned(),
                lag.unwrap_or_else(|| "-".to_owned()),
                member.peer_address.clone(),
                member.admin_address.clone(),
            ]
        })
        .collect();
    let mut text = table::render(["ID", "NAME", "ROLE", "LAG", "PEERS", "ADMIN"], &rows);
    for member in members {
        if let Some(away) = &member.away {
            let (name, seconds, reason) = (&member.name, away.seconds, &away.reason);
            _ = writeln!(text, "{name} has not responded for {seconds} s: {reason}");
        }
    }
    text
}
