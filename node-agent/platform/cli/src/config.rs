//! `quorate-agent config`: shows, compares, changes and rolls back a group's configuration, and checks files.

mod change;
mod editor;
mod files;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::Context;
use base::printable;
use futures::future::join_all;
use member::config::{ServiceCheck, document};
use operator_api::admin::config::{ApplyConfig, ConfigShown, EditConfig, FilesRequest, Writer};
use operator_api::config::group::{FILE_OPTIONS, Options};

use crate::change::Changes;
use crate::target::Target;
use crate::{listing, output};

/// The arguments of `quorate-agent config`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON. For `apply`, `reload`, `rollback` and `former-rules --drop`: print `changed` and `changes`.
    #[arg(long, global = true)]
    json: bool,
    /// For `show` and `edit`: use YAML instead of JSON.
    #[arg(long, global = true, conflicts_with = "json")]
    yaml: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print the group's configuration, in a form that `apply` accepts. Stored files appear as `@stored`.
    ///
    /// Each document's owner goes to standard error.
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
    /// The file replaces the service's options, the group's, or both, as a whole: an omitted option gets its default. If the
    /// members' files own them, it needs --take-over.
    Apply {
        /// A member's configuration file, or the output of `show`.
        file: PathBuf,
        /// Print each option that would change, and change nothing. Exit status: 0 if there is none, and otherwise 3.
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        terms: change::Terms,
    },
    /// Open the group's configuration in an editor, and apply the changes.
    Edit {
        /// The editor's command line.
        #[arg(long, env = "EDITOR", default_value = "vi", value_name = "COMMAND")]
        editor: String,
        #[command(flatten)]
        terms: change::Terms,
    },
    /// Make this machine's member read its file again, and wait for the result.
    ///
    /// Exit status: 0 if the file is in force, 3 if it differs, as while it waits for the other members' files or a restart, and 1 if it is invalid,
    /// held or ignored.
    Reload {
        /// The file with which that member runs, if this machine has several.
        file: Option<PathBuf>,
        /// Make the members' files the owner of the options that they state. Most members must have the same ones.
        #[arg(long)]
        take_over: bool,
        /// Confirm an edit that opens or removes something, which would be held otherwise.
        #[arg(long, short)]
        yes: bool,
    },
    /// Keep the change that `--try` would roll back, or release a held edit of the members' files.
    Confirm,
    /// Print, as JSON, the rules that protected a boot server's restored files. The group enforces them besides its own.
    FormerRules {
        /// Stop enforcing them. Clients can then read whatever the group's own rules allow.
        #[arg(long)]
        drop: bool,
        /// With --drop: change nothing. Exit status: 3 if there are such rules, and otherwise 0.
        #[arg(long, requires = "drop")]
        check: bool,
    },
    /// List the newest versions.
    History,
    /// Apply an earlier version again, as a new one.
    Rollback {
        /// The version; by default the one before the last change. 0 stands for the members' own files.
        version: Option<u64>,
        /// Do not ask before a change that removes or opens something.
        #[arg(long, short)]
        yes: bool,
        /// Make the commands the owner of the options that this changes, instead of the members' files.
        #[arg(long)]
        take_over: bool,
        /// Print each option that would change, and change nothing. Exit status: 0 if there is none, and otherwise 3.
        #[arg(long)]
        check: bool,
    },
    /// Validate a configuration file and the files that it names, without a group.
    Check {
        /// A member's configuration file, or the output of `show`.
        file: PathBuf,
    },
}

/// Prints the warnings about a valid file, and returns the verdict.
fn report_valid(file: &Path, document: &document::ValidFile) -> anyhow::Result<String> {
    warn(&document.warnings)?;
    if let Some(option) = document.config.options.get("continuousBackup")
        && let Some(Err(why)) = option["archive"]["place"].as_str().map(backup::expect_directory)
    {
        warn(&[format!("continuousBackup: on this machine, {why}")])?;
    }
    Ok(format!("{} is valid\n", file.display()))
}

/// Runs the command. `check` validates a configuration as its service would.
pub async fn run(args: Args, check: ServiceCheck) -> anyhow::Result<ExitCode> {
    let mut code = ExitCode::SUCCESS;
    let text = match &args.command {
        Command::Check { file } => report_valid(file, &document::check(file, args.target.service, check)?)?,
        Command::Show { version, file } => {
            let group = args.group().await?;
            warn_without_leader(&group).await?;
            show(&group, *version, file.as_deref(), args.yaml).await?
        }
        Command::Diff { file } => {
            let (group, edit) = args.read(file, check).await?;
            let is_stale = warn_without_leader(&group).await?;
            let preview = change::preview(newest(&group, None).await?.1, edit).await?;
            change::explain(&preview)?;
            warn(preview.refusal.as_slice())?;
            if !preview.changes.is_empty() {
                code = ExitCode::from(crate::change::EXIT_DIFFERS);
            }
            if args.json {
                listing::json(&preview.changes, is_stale)?
            } else {
                preview.changes.iter().map(change::lines).collect()
            }
        }
        Command::Apply {
            file,
            check: is_check,
            terms,
        } => {
            let (group, edit) = args.read(file, check).await?;
            return change::apply_file(&group, edit, terms, &Changes::new(*is_check, args.json)).await;
        }
        Command::Edit { editor, terms } => {
            editor::edit(&args.group().await?, (editor, args.yaml), terms, check).await?
        }
        Command::Reload { file, take_over, yes } => {
            let asked = FilesRequest {
                reload: true,
                take_over: *take_over,
                confirm: *yes,
            };
            return files::reload(&args.target, file.as_deref(), asked, args.json).await;
        }
        Command::Confirm => files::confirm(&args.group().await?).await?,
        Command::FormerRules { drop, check } => {
            return former_rules(&args.group().await?, *drop, &Changes::new(*check, args.json)).await;
        }
        Command::History => history(&args.group().await?, args.json).await?,
        &Command::Rollback {
            version,
            yes,
            take_over,
            check,
        } => {
            let changes = Changes::new(check, args.json);
            return change::rollback(&args.group().await?, version, (yes, take_over), &changes).await;
        }
    };
    output::stdout().write_all(&base::bytes::unescape(&text))?;
    Ok(code)
}

async fn former_rules(group: &Leader, drops: bool, changes: &Changes) -> anyhow::Result<ExitCode> {
    let sets = group
        .read(|client| async move { client.former_rules().await })
        .await?;
    if !drops {
        writeln!(output::stdout(), "{}", serde_json::to_string_pretty(&sets)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if changes.is_removal_due("set of former rules", !sets.is_empty())? {
        let version = group.ask(|client, _| async move { client.drop_former_rules().await });
        changes.say(format!(
            "version {} has only the group's own rules",
            version.await?
        ))?;
    }
    changes.finish()
}

impl Args {
    async fn group(&self) -> anyhow::Result<Leader> {
        self.target.leader(self.target.service(None).await?)
    }

    /// Reads a file, and selects the group of its service.
    async fn read(&self, file: &Path, check: ServiceCheck) -> anyhow::Result<(Leader, EditConfig)> {
        let service = self.target.service(document::service_of(file)?).await?;
        let (group, document) = (
            self.target.leader(service)?,
            document::read(file, service, check)?,
        );
        warn(&document.warnings)?;
        expect_machine_settings(&group, &document.machine).await?;
        let (mut edit, name) = (
            EditConfig::default(),
            file.file_name().unwrap_or_default().to_string_lossy(),
        );
        (edit.config, edit.named, edit.is_member_file) =
            (document.config, document.named, document.is_member_file);
        edit.comment = name.chars().take(ApplyConfig::COMMENT_BYTES_MAX / 4).collect();
        Ok((group, edit))
    }
}

/// Fails if a file has a machine's setting that no member runs with, because applying the file would not change it.
async fn expect_machine_settings(group: &Leader, stated: &Options) -> anyhow::Result<()> {
    if stated.is_empty() {
        return Ok(());
    }
    let members = listing::all_members(group).await.into_iter();
    let settings =
        members.map(async |(client, status)| status.and(Some(&client))?.config(None).await.ok()?.machine);
    // A member that does not say may have any of them.
    let Some(running) = Option::<Vec<_>>::from_iter(join_all(settings).await) else {
        return Ok(());
    };
    let is_changed = |(name, value): &(&String, &serde_json::Value)| {
        running.iter().all(|member| member.get(*name) != Some(*value))
    };
    stated.iter().find(is_changed).map_or(Ok(()), |(name, _)| {
        anyhow::bail!(
            "{} is a setting of each machine, which no command changes: put it into the members' files and restart them, or \
             remove it from this file",
            printable(name)
        )
    })
}

fn warn(warnings: &[String]) -> std::io::Result<()> {
    let mut warnings = warnings.iter();
    warnings.try_for_each(|warning| writeln!(output::stderr(), "warning: {warning}"))
}

/// Asks all members, so that this works without a quorum, and returns the newest response with its member.
async fn newest(
    group: &Leader,
    version: Option<u64>,
) -> anyhow::Result<(ConfigShown, admin_client::AdminClient)> {
    let clients = responding(group).await;
    let responses = join_all(clients.iter().map(async |client| {
        let status = client.status().await?;
        let is_witness = status.detail.as_ref().is_some_and(|detail| detail.witness);
        let shown = client.config(version).await?;
        // Members that run from their files may differ, and the leader's file is the one in use.
        anyhow::Ok((
            (shown.version, !is_witness, status.leads()),
            (shown, client.clone()),
        ))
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

async fn show(
    group: &Leader,
    version: Option<u64>,
    file: Option<&str>,
    is_yaml: bool,
) -> anyhow::Result<String> {
    let (shown, _) = newest(group, version).await?;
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
    for (document, owner) in shown.owners {
        let owner = match owner {
            Writer::File => "the members' files",
            Writer::Operator => "the operator",
            _ => "the commands",
        };
        writeln!(output::stderr(), "{document} belong to {owner}")?;
    }
    member::config::syntax::render(&shown.config.document(), is_yaml)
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
