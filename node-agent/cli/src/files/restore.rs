//! `quorate-agent files restore`: copies files from an archived moment into the running group. What it overwrites or
//! deletes goes to the trash.

use std::path::Path;

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use backup::Part;
use hyper::StatusCode;
use member_config::Restriction;
use tftp::files::ImportedFile;
use tftp::path::FilePath;

use super::import::batch::send_together;
use super::{FILTERED, remove, store, warn, with_prefix};
use crate::copy_back::{Action, CopyArgs, Plan, Tally};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    copy: CopyArgs,
    /// Copy although the group has removed or weakened an access rule since that moment. Clients may then read what it protected.
    #[arg(long)]
    ignore_removed_rules: bool,
    /// Also store templates and tables that the group finds faulty.
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(leader: &Leader, args: &RestoreArgs) -> anyhow::Result<()> {
    let (copy, dir) = (&args.copy, crate::backup::scratch()?);
    let part = Part::read(&copy.from, copy.names.clone(), dir.path()).await?;
    let plan = plan(leader, copy, &part).await?;
    ensure!(
        !plan.is_empty() || part.files()?.next().is_some(),
        "no file matches, at that moment or now; names have no leading slash"
    );
    if plan.keys().any(|path| path.starts_with(tftp::boot::PROFILES)) {
        warn(&["this copies the files of boot profiles, but no profile or device".to_owned()])?;
    }
    let interim = interim_rules(leader, &part).await;
    warn(
        interim
            .unwrap_or_else(|error| {
                Some(format!(
                    "cannot check for access rules that were added and removed after this moment: {error:#}"
                ))
            })
            .as_slice(),
    )?;
    let plan = copy.preview(&part.describe(), plan)?;
    if !args.ignore_removed_rules {
        expect_rules(leader, part.access_rules()).await?;
    }
    part.fetch_files(
        &plan.values().filter_map(|(_, hash)| hash.as_deref()).collect(),
        dir.path(),
    )
    .await?;
    carry_out(leader, &plan, dir.path(), args.force).await
}

/// Fails unless the group still has these access rules. A rule may have been removed together with its files.
async fn expect_rules(leader: &Leader, mut rules: Vec<Restriction>) -> anyhow::Result<()> {
    if !rules.is_empty() {
        rules = Restriction::lost(rules, &rules_of(leader, None).await?);
    }
    ensure!(
        rules.is_empty(),
        "the group lacks {}, which it had at that moment: add that again, or pass --ignore-removed-rules",
        Restriction::list(&rules)
    );
    Ok(())
}

/// A warning about the rules that the group had only between the moment of `part` and now.
async fn interim_rules(leader: &Leader, part: &Part) -> anyhow::Result<Option<String>> {
    let history = leader.read(|client| async move { client.config_history().await });
    let mut later = Vec::new();
    for revision in history.await? {
        if revision.unix_ms >= part.unix_ms() {
            later.extend(rules_of(leader, Some(revision.version)).await?);
        }
    }
    let known = [part.access_rules(), rules_of(leader, None).await?].concat();
    Ok(backup::interim_rules_warning(later, &known))
}

/// The access rules of a `version` of the group's configuration, by default the current one.
async fn rules_of(leader: &Leader, version: Option<u64>) -> anyhow::Result<Vec<Restriction>> {
    let shown = leader.read(|client| async move { client.config(version).await });
    Ok(member_config::restrictions(
        &shown.await.context("reading the group's access rules")?.config,
    ))
}

/// `dir` has each content under its SHA-256.
async fn carry_out(
    leader: &Leader,
    plan: &Plan<Option<String>>,
    dir: &Path,
    is_forced: bool,
) -> anyhow::Result<()> {
    let is_faulty = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(ClientError::Refused { status, .. }) if *status == StatusCode::BAD_REQUEST);
    let (mut tally, mut refused, mut errors) = (Tally::default(), Vec::new(), Vec::new());
    for (path, (_, hash)) in plan {
        let Some(source) = hash.as_ref().map(|hash| dir.join(hash)) else {
            tally.add(path, remove(leader, path, None).await)?;
            continue;
        };
        match store(leader, &source, path, (None, is_forced)).await {
            Err(error) if is_faulty(&error) => {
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
    tally.conclude()
}

/// Each action has the SHA-256 that the file gets, if any.
async fn plan(leader: &Leader, args: &CopyArgs, part: &Part) -> anyhow::Result<Plan<Option<String>>> {
    let mut plan = Plan::from_iter(
        part.files()?
            .map(|(path, hash)| (path.to_owned(), (Action::Create, Some(hash)))),
    );
    let (files, is_filtered) = with_prefix(leader, args.names.prefix()).await?;
    ensure!(!is_filtered, "nothing is restored, because {FILTERED}");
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
        .filter(|(path, _)| path.starts_with(tftp::boot::DEVICES))
    {
        *action = Action::Skip("it could start an installation again");
    }
    Ok(plan)
}
