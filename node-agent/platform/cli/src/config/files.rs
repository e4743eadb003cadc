//! `quorate-agent config reload` and `confirm`, which ask members to put their own files into force.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use anyhow::{Context as _, ensure};
use base::printable;
use member::config::document;
use member::group::{self, MACHINE_DIR};
use operator_api::admin::config::{FilesOutcome, FilesRequest};

use super::change::differences;
use super::responding;
use crate::change::{Changes, EXIT_DIFFERS};
use crate::output;
use crate::target::Target;

pub(super) async fn reload(
    target: &Target,
    file: Option<&Path>,
    asked: FilesRequest,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let outcome = own_member(target, file).await?.apply_files(&asked).await?;
    let changes = Changes::new(false, json);
    changes.note(differences(&outcome.changes));
    if !outcome.changes.is_empty() || outcome.refused.is_empty() && outcome.waiting.is_empty() {
        changes.say(describe(&outcome))?;
    }
    let code = changes.finish()?;
    for line in &outcome.waiting {
        writeln!(output::stderr(), "{}", printable(line))?;
    }
    ensure!(outcome.refused.is_empty(), printable(&outcome.refused.join("; ")));
    Ok(if outcome.waiting.is_empty() {
        code
    } else {
        ExitCode::from(EXIT_DIFFERS)
    })
}

/// The member of `--admin`, or the one on this machine. A local group has no file that an administrator edits.
async fn own_member(target: &Target, file: Option<&Path>) -> anyhow::Result<AdminClient> {
    let named = file.map(document::service_of).transpose()?.flatten();
    let service = target.service(named).await?;
    if let Some(address) = target.admin() {
        return Ok(target.leader(service)?.client_at(&address));
    }
    let dir = match target.dir() {
        Some(dir) => dir.to_owned(),
        None => {
            let stated = file.map(document::data_dir_of).transpose()?.flatten();
            stated.unwrap_or_else(|| Path::new(MACHINE_DIR).join(service.name()))
        }
    };
    let (_, group) = group::find(Some(&dir), service)?;
    let own = group
        .members
        .iter()
        .find(|member| Some(&member.name) == group.own.as_ref());
    let own = own.context(
        "no member of this release runs there: send SIGHUP to an earlier one, or restart `quorate-agent local` with other flags",
    )?;
    Ok(target
        .clone()
        .in_dir(dir)
        .leader(service)?
        .client_at(&own.admin_address))
}

/// Releases the held edit of the members' files, or else keeps the change that is being tried.
pub(super) async fn confirm(group: &Leader) -> anyhow::Result<String> {
    let asked = FilesRequest {
        confirm: true,
        ..FilesRequest::default()
    };
    let (members, mut obstacles, mut held) = (responding(group).await, Vec::new(), BTreeSet::new());
    for member in &members {
        held.extend(apply_files(member, FilesRequest::default()).await?.held);
    }
    for why in &held {
        writeln!(output::stderr(), "held: {}", printable(why))?;
    }
    ensure!(
        held.is_empty() || !output::is_interactive() || output::agrees("Continue?")?,
        "nothing was changed"
    );
    for member in members {
        let outcome = apply_files(&member, asked).await?;
        if !outcome.changes.is_empty() {
            return Ok(describe(&outcome) + "\n");
        }
        obstacles.extend(outcome.refused.into_iter().chain(outcome.waiting));
    }
    let confirmed = group.ask(|client, _| async move { client.confirm_config().await });
    let version = confirmed
        .await
        .map_err(|error| match obstacles.first().filter(|_| !held.is_empty()) {
            Some(why) => anyhow::anyhow!("no edit was released: {}", printable(why)),
            None => error,
        })?;
    Ok(format!("version {version} stays in force\n"))
}

async fn apply_files(member: &AdminClient, asked: FilesRequest) -> Result<FilesOutcome, ClientError> {
    match member.apply_files(&asked).await {
        // A member of the previous release lacks the route, and holds nothing that this releases.
        Err(ClientError::Refused { status, .. }) if status == 404 => Ok(FilesOutcome::default()),
        outcome => outcome,
    }
}

fn describe(FilesOutcome { version, changes, .. }: &FilesOutcome) -> String {
    match Vec::from_iter(changes.iter().map(|change| change.option.as_str())).join(", ") {
        changed if changed.is_empty() => format!("version {version} is in force"),
        changed => format!("version {version} is committed, and changes {changed}"),
    }
}
