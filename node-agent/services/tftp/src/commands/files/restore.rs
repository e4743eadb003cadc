//! `quorate-agent files restore`: copies files from an archived moment into the running group. What it overwrites or
//! deletes goes to the trash.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use backup::Part;
use cli::copy_back::{Action, CopyArgs, Plan, Tally};
use hyper::StatusCode;
use operator_api::config::read_rules::ReadRules;
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;
use tftp_server::files::ImportedFile;

use super::changes::warn;
use super::import::batch::send_together;
use super::{remove, store, with_prefix};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    copy: CopyArgs,
    /// Do not keep the copied files under the access rules of that moment. Clients may then read what those protected.
    #[arg(long)]
    ignore_removed_rules: bool,
    /// Also store templates and tables that the group finds faulty.
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(leader: &Leader, args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let (copy, dir) = (&args.copy, cli::backup::scratch()?);
    let part = Part::read(
        &copy.from,
        backup::keys_of(leader).await.unwrap_or_default(),
        copy.names.clone(),
        dir.path(),
    )
    .await?;
    let plan = plan(leader, copy, &part).await?;
    ensure!(
        !plan.is_empty() || archived_files(&part)?.next().is_some(),
        "no file matches, at that moment or now; names have no leading slash"
    );
    if plan
        .keys()
        .any(|path| path.starts_with(tftp_server::boot::PROFILES))
    {
        warn(&["this copies the files of boot profiles, but no profile or device".to_owned()])?;
    }
    let plan = copy.preview(&part.describe(), plan)?;
    let hashes = BTreeSet::from_iter(plan.values().filter_map(|(_, hash)| hash.as_deref()));
    part.fetch_files(&hashes, dir.path()).await?;
    if !args.ignore_removed_rules && !hashes.is_empty() {
        let kept = keep_rules(leader, part.read_rules()).await;
        kept.context("keeping the access rules of that moment (--ignore-removed-rules does without them)")?;
    }
    carry_out(leader, (&plan, state(&part)?), dir.path(), args).await
}

/// Makes the group enforce these rules too, unless they are its own. A rule may have been removed together with its files.
async fn keep_rules(leader: &Leader, mut sets: Vec<ReadRules>) -> anyhow::Result<()> {
    if !sets.is_empty() {
        let present = leader.read(|client| async move { client.config(None).await });
        ReadRules::retain_distinct(&mut sets, &present.await?.config);
    }
    if !sets.is_empty() {
        let sets = &sets;
        leader
            .ask(|client, _| async move { client.add_former_rules(sets).await })
            .await?;
        warn(&["the rules of that moment apply to this prefix too, until `quorate-agent config former-rules --drop`".to_owned()])?;
    }
    Ok(())
}

/// `dir` has each content under its SHA-256.
async fn carry_out(
    leader: &Leader,
    (plan, archived): (&Plan<Option<String>>, &TftpState),
    dir: &Path,
    args: &RestoreArgs,
) -> anyhow::Result<ExitCode> {
    let is_faulty = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(ClientError::Refused { status, .. }) if *status == StatusCode::BAD_REQUEST);
    let (mut tally, mut refused, mut errors) = (Tally::default(), Vec::new(), Vec::new());
    for (path, (_, hash)) in plan {
        let Some(source) = hash.as_ref().map(|hash| dir.join(hash)) else {
            tally.add(path, remove(leader, path, None).await)?;
            continue;
        };
        let sender = archived.sender(&FilePath::try_new(path)?);
        match store(leader, &source, path, (None, args.force, sender)).await {
            Err(error) if is_faulty(&error) && sender.is_none() => {
                refused.push(ImportedFile {
                    path: FilePath::try_new(path)?,
                    size: source.metadata()?.len(),
                    source,
                });
                errors.push((path, error));
            }
            stored => tally.add(path, stored.and_then(|stored| warn(&stored.warnings)))?,
        }
    }
    // A table with a renamed column and its template suit only each other.
    let together = send_together(leader, &refused, None).await?;
    warn(together.as_deref().unwrap_or_default())?;
    for (path, error) in errors {
        tally.add(path, together.as_ref().map(drop).ok_or(error))?;
    }
    tally.conclude(&args.copy.changes)
}

fn state(part: &Part) -> anyhow::Result<&TftpState> {
    part.replay()
        .state()
        .context("the archive belongs to no boot server")
}

/// The path of each selected file of the archived moment with its SHA-256 in hexadecimal, sorted.
fn archived_files(part: &Part) -> anyhow::Result<impl Iterator<Item = (&str, String)>> {
    let files = state(part)?
        .files()
        .filter(|(path, _)| part.names().matches(path.as_str()));
    Ok(files.map(|(path, file)| (path.as_str(), file.content.to_string())))
}

/// Each action has the SHA-256 that the file gets, if any.
async fn plan(leader: &Leader, args: &CopyArgs, part: &Part) -> anyhow::Result<Plan<Option<String>>> {
    let mut plan = Plan::from_iter(
        archived_files(part)?.map(|(path, hash)| (path.to_owned(), (Action::Create, Some(hash)))),
    );
    let files = with_prefix(leader, args.names.prefix()).await?;
    for file in files.into_iter().filter(|file| args.names.matches(&file.path)) {
        let former = plan.remove(&file.path).and_then(|(_, hash)| hash);
        let action = match file.source {
            _ if former == Some(file.sha256) => continue,
            Some(_) => Action::Skip("a source provides it"),
            None => args.action(former.is_some()),
        };
        plan.insert(file.path, (action, former));
    }
    for (_, (action, _)) in plan
        .iter_mut()
        .filter(|(path, _)| path.starts_with(tftp_server::boot::DEVICES))
    {
        *action = Action::Skip("it could start an installation again");
    }
    Ok(plan)
}
