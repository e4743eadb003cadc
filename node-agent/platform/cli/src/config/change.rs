//! Shows what a change of the configuration will do, asks at a terminal, commits it, and waits for the members.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use anyhow::{Context as _, bail, ensure};
use base::printable;
use futures::future::join_all;
use operator_api::admin::Difference;
use operator_api::admin::config::{ApplyConfig, ConfigEdited, EditConfig, OptionChange};
use operator_api::config::Document;
use operator_api::config::group::FILE_OPTIONS;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{newest, warn};
use crate::change::Changes;
use crate::{listing, output};

/// How long `apply` waits for the members to put a version into force, and how often it asks them.
const ROLLOUT_WAIT: Duration = Duration::from_secs(3);
const ROLLOUT_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(super) struct Terms {
    /// Change nothing unless the group's configuration has this version.
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    /// A note for `history`.
    #[arg(long, short = 'm', value_name = "TEXT")]
    comment: Option<String>,
    /// Do not ask before a change that removes or opens something.
    #[arg(long, short)]
    yes: bool,
    /// Make the commands the owner of the options that this supplies, instead of the members' files.
    #[arg(long)]
    pub(super) take_over: bool,
    /// Roll the change back after this time, such as 60s, unless `config confirm` has run.
    #[arg(long = "try", value_name = "DURATION", value_parser = base::parse::duration)]
    try_for: Option<Duration>,
}

/// What an edit would do.
pub(super) async fn preview(member: AdminClient, mut edit: EditConfig) -> Result<ConfigEdited, ClientError> {
    edit.dry_run = true;
    member.edit_config(&edit).await
}

pub(super) fn lines(change: &OptionChange) -> String {
    let shown = |value: &Option<Value>| match value {
        Some(Value::String(file)) if FILE_OPTIONS.contains(&change.option.as_str()) => printable(file),
        Some(value) => printable(&value.to_string()),
        None => "(default)".to_owned(),
    };
    format!(
        "- {0}: {1}\n+ {0}: {2}\n",
        change.option,
        shown(&change.from),
        shown(&change.to)
    )
}

pub(super) fn explain(preview: &ConfigEdited) -> std::io::Result<()> {
    for note in &preview.notes {
        writeln!(output::stderr(), "note: {}", printable(note))?;
    }
    if !preview.kept.is_empty() {
        let kept = Vec::from_iter(preview.kept.keys().map(|option| printable(option))).join(", ");
        writeln!(
            output::stderr(),
            "note: this keeps {kept}, because the file has no option of that document"
        )?;
    }
    warn(&Vec::from_iter(
        preview
            .effects
            .iter()
            .map(|effect| format!("this {}", printable(effect))),
    ))
}

/// The changes of options, as `--check` and `--json` print them.
pub(super) fn differences(changes: &[OptionChange]) -> impl Iterator<Item = Difference> {
    changes.iter().map(|OptionChange { option, from, to }| {
        let [from, to] = [from, to].map(|value| value.as_ref().map(Value::to_string));
        Difference::new("configuration", option, from, to)
    })
}

/// Explains a change. Returns whether a person has confirmed it, and fails if the person declines.
fn confirm(preview: &ConfigEdited, yes: bool) -> anyhow::Result<bool> {
    if let Some(why) = &preview.refusal {
        bail!(printable(why));
    }
    explain(preview)?;
    let asks = !yes && !preview.effects.is_empty() && output::is_interactive();
    if asks {
        ensure!(output::agrees("Continue?")?, "nothing was changed");
    }
    Ok(asks)
}

/// Like [`apply`], with the output that `changes` asks for.
pub(super) async fn apply_file(
    group: &Leader,
    mut edit: EditConfig,
    terms: &Terms,
    changes: &Changes,
) -> anyhow::Result<ExitCode> {
    edit.take_over = terms.take_over;
    if changes.are_wanted() {
        let preview = group.read(|client| preview(client, edit.clone())).await?;
        if changes.check {
            confirm(&preview, true)?;
        }
        changes.note(differences(&preview.changes));
    }
    if !changes.check {
        changes.say(apply(group, edit, terms).await?.trim_end())?;
    }
    changes.finish()
}

pub(super) async fn apply(group: &Leader, mut edit: EditConfig, terms: &Terms) -> anyhow::Result<String> {
    let preview = group.read(|client| preview(client, edit.clone())).await?;
    let confirmed = confirm(&preview, terms.yes)?.then_some(preview.version);
    edit.if_version = terms.if_version.or(edit.if_version).or(confirmed);
    edit.comment = terms.comment.clone().unwrap_or(edit.comment);
    edit.try_seconds = terms
        .try_for
        .map(|time| time.as_secs().try_into())
        .transpose()
        .context("--try is too long")?;
    let edit = &edit;
    let edited = group
        .ask(|client, _| async move { client.edit_config(edit).await })
        .await?;
    let changed = Vec::from_iter(edited.changes.into_iter().map(|change| change.option));
    let tried = edit.try_seconds.filter(|_| !changed.is_empty());
    let mut text = rolled_out(group, edited.version, edited.is_new.then_some(&changed)).await;
    text.extend(tried.map(|seconds| {
        format!("run `quorate-agent config confirm` within {seconds} s, or the group rolls it back\n")
    }));
    Ok(text)
}

pub(super) async fn rollback(
    group: &Leader,
    version: Option<u64>,
    (yes, take_over): (bool, bool),
    changes: &Changes,
) -> anyhow::Result<ExitCode> {
    let history = group
        .read(|client| async move { client.config_history().await })
        .await?;
    let current = history
        .last()
        .context("the group has no configuration to roll back: its members run from their own files")?
        .version;
    let last_change = history.iter().rfind(|revision| {
        revision
            .changed
            .iter()
            .any(|option| Document::of(option).is_some())
    });
    let version =
        version.unwrap_or_else(|| last_change.map_or(1.max(current - 1), |revision| revision.version - 1));
    let (wanted, _) = newest(group, Some(version)).await?;
    // The current version may be unreadable, which is a reason to roll back.
    if let Ok((current, member)) = newest(group, None).await {
        let mut named = wanted.config.changes(&current.config);
        // A certificate is in no document, so no rollback changes it.
        named.retain(|option| Document::of(option).is_some());
        let mut preview = preview(member, EditConfig::copying(named, &wanted.config, take_over)).await?;
        for option in ["service.tokensFile", "service.usersFile"] {
            if wanted.config.files.contains_key(option)
                && wanted.config.files.get(option) != current.config.files.get(option)
            {
                preview.effects.push(format!(
                    "restores an earlier {option}, which may hold revoked credentials"
                ));
            }
        }
        confirm(&preview, yes || changes.check)?;
        changes.note(differences(&preview.changes));
    }
    if changes.check {
        return changes.finish();
    }
    let request = &ApplyConfig {
        config: (!wanted.is_from_files).then_some(wanted.config),
        if_version: Some(current),
        comment: format!("rollback to version {version}"),
        take_over,
    };
    let applied = group
        .ask(|client, _| async move { client.apply_config(request).await })
        .await?;
    let changed = applied.is_new.then_some(&applied.changed);
    changes.say(rolled_out(group, applied.version, changed).await.trim_end())?;
    changes.finish()
}

/// Says what has become of a change. `changed` has the options that it has changed; `None` if it has made no new version.
fn describe(version: u64, changed: Option<&Vec<String>>) -> String {
    match changed.map(|changed| changed.join(", ")).as_deref() {
        None => format!("version {version} is unchanged"),
        Some("") => format!("version {version} is committed, and changes no option"),
        Some(changed) => format!("version {version} is committed, and changes {changed}"),
    }
}

/// Waits for the members, and describes the outcome.
async fn rolled_out(group: &Leader, version: u64, changed: Option<&Vec<String>>) -> String {
    let mut text = describe(version, changed) + "\n";
    let members = listing::all_members(group).await.into_iter();
    let deadline = Instant::now() + ROLLOUT_WAIT;
    for line in join_all(members.map(|(client, _)| await_member(client, version, deadline))).await {
        text += &line.map_or_else(String::new, |line| format!("{}\n", printable(&line)));
    }
    text
}

/// Waits until a member runs `version`. Returns a line for the administrator, unless all of it is in force there.
async fn await_member(client: AdminClient, version: u64, deadline: Instant) -> Option<String> {
    loop {
        let Ok(status) = client.status().await else {
            return Some(format!(
                "the member at {} does not respond: it gets the change when it returns",
                client.address()
            ));
        };
        let (name, detail) = (status.name, status.detail?);
        match detail.config.filter(|config| config.version >= version) {
            Some(config) if config.needs_restart.is_empty() => return None,
            Some(config) => {
                return Some(format!(
                    "restart {name} to put {} into force",
                    config.needs_restart.join(", ")
                ));
            }
            None if Instant::now() >= deadline => {
                let why = detail
                    .alarm
                    .map_or_else(String::new, |alarm| format!(": {alarm}"));
                return Some(format!("{name} does not run this version yet{why}"));
            }
            None => sleep(ROLLOUT_POLL).await,
        }
    }
}
