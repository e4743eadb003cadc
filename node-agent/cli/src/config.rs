//! `quorate-agent config`: shows, compares, changes and rolls back a group's configuration, and checks files.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use admin_client::leader::Leader;
use anyhow::{Context, bail};
use base::printable;
use futures::future::join_all;
use member_config::{ServiceCheck, document};
use operator_api::admin::config::{ApplyConfig, ConfigApplied, ConfigShown};
use operator_api::config::group::{FILE_OPTIONS, GroupConfig};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::listing;
use crate::output;
use crate::target::Target;

/// How long `apply` waits for the members to put a version into force, and how often it asks them.
const ROLLOUT_WAIT: Duration = Duration::from_secs(3);
const ROLLOUT_POLL: Duration = Duration::from_millis(20);

/// The arguments of `quorate-agent config`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print the group's configuration, in a form that `apply` accepts. Stored files appear as `@stored`.
    Show {
        /// An earlier version, instead of the one in force.
        #[arg(long, value_name = "VERSION")]
        version: Option<u64>,
        /// Print the content of this option's file instead, such as `service.tokensFile`. It may hold secrets.
        #[arg(long, value_name = "OPTION", value_parser = FILE_OPTIONS)]
        file: Option<String>,
    },
    /// Show what `apply` would change. Exit status: 0 if nothing, 3 if something.
    Diff {
        /// A member's configuration file, or the output of `show`.
        file: PathBuf,
    },
    /// Validate a file, and make its options those of all members and edge caches.
    ///
    /// Options that the file does not set get their defaults. Machine settings in it, such as seeds, are ignored.
    Apply {
        /// A member's configuration file, or the output of `show`.
        file: PathBuf,
        /// Change nothing unless the group's configuration has this version.
        #[arg(long, value_name = "VERSION")]
        if_version: Option<u64>,
        /// A note for `history`.
        #[arg(long, short = 'm', value_name = "TEXT")]
        comment: Option<String>,
    },
    /// List the newest versions.
    History,
    /// Apply an earlier version again, as a new one.
    Rollback {
        /// The version; by default the one before the newest. 0 makes the members run from their own files again.
        version: Option<u64>,
    },
    /// Validate a configuration file and the files that it names, without a group.
    Check {
        /// A member's configuration file, or the output of `show`.
        file: PathBuf,
    },
}

/// The exit code of `diff` when there are differences. 1 and 2 are taken by errors.
const EXIT_DIFFERS: u8 = 3;

/// Runs the command. `check` validates a configuration as its service would.
pub async fn run(args: Args, check: ServiceCheck) -> anyhow::Result<ExitCode> {
    let mut code = ExitCode::SUCCESS;
    let text = match &args.command {
        Command::Check { file } => {
            warn(&document::check(file, args.target.service, check)?.warnings)?;
            format!("{} is valid\n", file.display())
        }
        Command::Show { version, file } => {
            let group = args.group().await?;
            warn_without_leader(&group).await?;
            show(&newest(&group, *version).await?, file.as_deref())?
        }
        Command::Diff { file } => {
            let (group, wanted) = args.read(file, check).await?;
            let is_stale = warn_without_leader(&group).await?;
            let changes = diff(&newest(&group, None).await?.config, &wanted);
            if !changes.is_empty() {
                code = ExitCode::from(EXIT_DIFFERS);
            }
            if args.json {
                listing::json(&changes, is_stale)?
            } else {
                changes.iter().map(Change::lines).collect()
            }
        }
        Command::Apply {
            file,
            if_version,
            comment,
        } => {
            let (group, wanted) = args.read(file, check).await?;
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            let comment = comment
                .clone()
                .unwrap_or_else(|| name.chars().take(ApplyConfig::COMMENT_BYTES_MAX / 4).collect());
            apply(&group, Some(wanted), *if_version, comment).await?
        }
        Command::History => history(&args.group().await?, args.json).await?,
        Command::Rollback { version } => rollback(&args.group().await?, *version, check).await?,
    };
    output::stdout().write_all(&base::bytes::unescape(&text))?;
    Ok(code)
}

impl Args {
    async fn group(&self) -> anyhow::Result<Leader> {
        self.target.leader(self.target.service(None).await?)
    }

    /// Reads a file, and selects the group of its service.
    async fn read(&self, file: &Path, check: ServiceCheck) -> anyhow::Result<(Leader, GroupConfig)> {
        let service = self.target.service(document::service_of(file)?).await?;
        let (group, document) = (
            self.target.leader(service)?,
            document::read(file, service, check)?,
        );
        warn(&document.warnings)?;
        Ok((group, document.config))
    }
}

fn warn(warnings: &[String]) -> std::io::Result<()> {
    let mut warnings = warnings.iter();
    warnings.try_for_each(|warning| writeln!(output::stderr(), "warning: {warning}"))
}

/// Asks all members, so that this works without a quorum, and returns the newest response.
async fn newest(group: &Leader, version: Option<u64>) -> anyhow::Result<ConfigShown> {
    let clients = responding(group).await;
    let responses = join_all(clients.iter().map(async |client| {
        let status = client.status().await?;
        let is_witness = status.detail.as_ref().is_some_and(|detail| detail.witness);
        let shown = client.config(version).await?;
        // Members that run from their files may differ, and the leader's file is the one in use.
        anyhow::Ok(((shown.version, !is_witness, status.leads()), shown))
    }));
    let (shown, failed): (Vec<_>, Vec<_>) = responses.await.into_iter().partition(Result::is_ok);
    let best = shown.into_iter().flatten().max_by_key(|(rank, _)| *rank).map(Ok);
    let (_, shown) = best
        .or_else(|| failed.into_iter().next())
        .context("the group has no members")??;
    Ok(shown)
}

/// Returns whether it has warned. It does not wait, because every member has the configuration.
async fn warn_without_leader(group: &Leader) -> std::io::Result<bool> {
    let members = listing::all_members(group)
        .await
        .into_iter()
        .filter_map(|(_, status)| status);
    match members.max_by_key(|status| (status.leads(), status.applied_index)) {
        Some(newest) if !newest.leads() => listing::warn_of_stale(&newest).map(|()| true),
        _ => Ok(false),
    }
}

/// The members that respond. If none does, the known ones, so that a request reports why.
async fn responding(group: &Leader) -> Vec<admin_client::AdminClient> {
    let members = listing::all_members(group).await.into_iter();
    let clients = Vec::from_iter(members.filter_map(|(client, status)| status.map(|_| client)));
    if clients.is_empty() {
        group.clients()
    } else {
        clients
    }
}

fn show(shown: &ConfigShown, file: Option<&str>) -> anyhow::Result<String> {
    if let Some(option) = file {
        return shown
            .config
            .files
            .get(option)
            .cloned()
            .with_context(|| format!("the group stores no {option}"));
    }
    let source = if shown.is_from_files {
        ": the members run from their own files, and this is one of them"
    } else {
        ""
    };
    writeln!(output::stderr(), "version {}{source}", shown.version)?;
    Ok(format!("{:#}\n", shown.config.document()))
}

/// An option that `apply` would change. `None` is its default.
#[derive(serde::Serialize)]
struct Change {
    option: String,
    from: Option<Value>,
    to: Option<Value>,
}

impl Change {
    fn lines(&self) -> String {
        let shown = |value: &Option<Value>| match value {
            Some(Value::String(file)) if FILE_OPTIONS.contains(&self.option.as_str()) => printable(file),
            Some(value) => printable(&value.to_string()),
            None => "(default)".to_owned(),
        };
        format!(
            "- {0}: {1}\n+ {0}: {2}\n",
            self.option,
            shown(&self.from),
            shown(&self.to)
        )
    }
}

/// Files may hold secrets, so only their sizes are shown.
fn diff(current: &GroupConfig, wanted: &GroupConfig) -> Vec<Change> {
    let mut wanted = wanted.clone();
    for (option, text) in &current.files {
        if wanted.options.contains_key(option) {
            wanted.files.entry(option.clone()).or_insert_with(|| text.clone());
        }
    }
    let change = |option: String| {
        let [from, to] = [current, &wanted].map(|config| match config.files.get(&option) {
            Some(file) => Some(format!("a file of {} bytes", file.len()).into()),
            None => config.options.get(&option).cloned(),
        });
        Change { option, from, to }
    };
    wanted.changes(current).into_iter().map(change).collect()
}

async fn apply(
    group: &Leader,
    config: Option<GroupConfig>,
    if_version: Option<u64>,
    comment: String,
) -> anyhow::Result<String> {
    let request = &ApplyConfig {
        config,
        if_version,
        comment,
    };
    let applied = group.ask(|client, _| async move { client.apply_config(request).await });
    let ConfigApplied {
        version,
        is_new,
        changed,
    } = applied.await?;
    let mut text = match (is_new, changed.is_empty()) {
        (false, _) => format!("version {version} is unchanged\n"),
        (true, true) => format!("version {version} is committed, with the options that the leader had\n"),
        (true, false) => format!(
            "version {version} is committed, and changes {}\n",
            changed.join(", ")
        ),
    };
    let members = listing::all_members(group).await.into_iter();
    let deadline = Instant::now() + ROLLOUT_WAIT;
    for line in join_all(members.map(|(client, _)| await_member(client, version, deadline))).await {
        text += &line.map_or_else(String::new, |line| format!("{}\n", printable(&line)));
    }
    Ok(text)
}

/// Waits until a member runs `version`. Returns a line for the administrator, unless all of it is in force there.
async fn await_member(client: admin_client::AdminClient, version: u64, deadline: Instant) -> Option<String> {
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

async fn history(group: &Leader, json: bool) -> anyhow::Result<String> {
    let clients = responding(group).await;
    let responses = join_all(clients.iter().map(admin_client::AdminClient::config_history)).await;
    let newest = responses
        .into_iter()
        .max_by_key(|history| history.as_ref().ok().map(|all| all.last().map(|one| one.version)));
    let (newest, is_stale) = (
        newest.context("the group has no members")??,
        warn_without_leader(group).await?,
    );
    if json {
        return Ok(listing::json(&newest, is_stale)?);
    }
    let rows = newest.into_iter().map(|revision| {
        let time = i64::try_from(revision.unix_ms / 1000)
            .ok()
            .and_then(|second| jiff::Timestamp::from_second(second).ok());
        let time = time.unwrap_or_default().to_string();
        [
            revision.version.to_string(),
            time,
            printable(&revision.comment),
            revision.changed.join(", "),
        ]
    });
    Ok(crate::table::render(
        ["VERSION", "TIME", "COMMENT", "CHANGED"],
        &Vec::from_iter(rows),
    ))
}

async fn rollback(group: &Leader, version: Option<u64>, check: ServiceCheck) -> anyhow::Result<String> {
    let current = group
        .ask(|client, _| async move { client.config_history().await })
        .await?;
    let Some(current) = current.last().map(|newest| newest.version) else {
        bail!("the group has no configuration to roll back: its members run from their own files");
    };
    let version = version.unwrap_or(current - 1);
    let config = match version {
        0 => None,
        _ => Some(newest(group, Some(version)).await?)
            .filter(|shown| !shown.is_from_files)
            .map(|shown| shown.config),
    };
    if let Some(config) = &config {
        let kind = serde_json::from_value(config.document()["service"]["kind"].take())?;
        // The leader decides whether the version is valid: this binary may be older, or lack the service.
        warn(&document::warnings(config, kind, check).unwrap_or_default())?;
    }
    apply(
        group,
        config,
        Some(current),
        format!("rollback to version {version}"),
    )
    .await
}
