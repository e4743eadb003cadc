//! `quorate-agent`: the entry point, and the daemon that runs one member of one group (`run`).
//!
//! The other commands are in the crates `local` (`local`, `restore`) and `cli` (the clients of a running group). Each service
//! is a cargo feature.

#![cfg_attr(
    not(all(feature = "tftp", feature = "kv", feature = "adc")),
    allow(
        dead_code,
        unused_imports,
        reason = "the admin port and the adapters' interface have parts that only one service uses"
    )
)]

mod help;
mod machine;
mod memory;
mod run;
mod services;
mod verbs;

use std::ffi::OsString;
use std::io::Write;
use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use operator_api::ServiceKind;

/// Quorate runs a highly available TFTP/HTTP boot server, etcd-compatible store and ADC chat hub.
#[derive(Debug, Parser)]
#[command(name = "quorate-agent", version = env!("BUILD_VERSION"))]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one member, on a dedicated machine with seed addresses, or from a configuration file as in a pod.
    Run(run::Args),
    #[command(flatten)]
    Local(cli::local::Command),
    #[command(flatten)]
    Client(cli::Command),
    /// Internal: run as the template-rendering worker process of a TFTP member.
    #[cfg(feature = "tftp")]
    #[command(hide = true)]
    RenderTemplates,
}

impl Command {
    const fn is_template_worker(&self) -> bool {
        match self {
            #[cfg(feature = "tftp")]
            Self::RenderTemplates => true,
            _ => false,
        }
    }
}

fn main() -> ExitCode {
    reject_command_of_missing_service();
    let cli = parse(std::env::args_os().collect()).unwrap_or_else(|error| error.exit());
    raise_open_file_limit();
    let outcome = runtime(&cli.command).and_then(|runtime| {
        let outcome = runtime.block_on(dispatch(cli.command));
        // A thread that still reads a file must not delay the exit.
        runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
        outcome
    });
    match outcome {
        Ok(code) => code,
        Err(error) if is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            // When standard error is closed, there is nowhere left to report the error.
            writeln!(std::io::stderr(), "quorate-agent: {error:#}").ok();
            ExitCode::FAILURE
        }
    }
}

fn command_line() -> clap::Command {
    help::with_groups(verbs::with_synonyms(Cli::command()))
}

fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let words = verbs::backup_verb_as_flag(words);
    Cli::from_arg_matches(&command_line().try_get_matches_from(words)?)
}

/// Each connection and upload needs a descriptor, and shells set a soft limit of 1,024 only for the sake of select(2).
fn raise_open_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the former limit stays, and `process_max_fds` shows it.
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .ok();
}

/// Exits with a usage error that names the cargo feature if the command belongs to a service that is not built in.
fn reject_command_of_missing_service() {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    let service = match command.to_str() {
        Some("files" | "boot" | "profiles" | "devices") => ServiceKind::Tftp,
        Some("kv") => ServiceKind::Kv,
        Some("adc") => ServiceKind::Adc,
        _ => return,
    };
    if let Err(error) = cli::services::require(service) {
        Cli::command()
            .error(clap::error::ErrorKind::InvalidSubcommand, error)
            .exit();
    }
}

async fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Run(args) => run::run(args).await,
        Command::Local(command) => command.run().await,
        Command::Client(command) => command.run(services::check).await,
        #[cfg(feature = "tftp")]
        Command::RenderTemplates => Ok(tftp_server::rules::render_templates().map(|()| ExitCode::SUCCESS)?),
    }
}

fn runtime(command: &Command) -> anyhow::Result<tokio::runtime::Runtime> {
    if command.is_template_worker() {
        // Use a single thread for the template worker: the stacks of idle threads would count against its memory limit.
        return Ok(tokio::runtime::Builder::new_current_thread().build()?);
    }
    let cpus = std::thread::available_parallelism().map_or(RUNTIME_THREADS_MIN, NonZero::get);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cpus.max(RUNTIME_THREADS_MIN))
        .enable_all()
        .build()
        .context("starting the runtime")
}

/// Whether a command that streams has ended because its reader closed the pipe. The other commands use [`cli::output`].
fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// Minimum number of runtime threads. With only one, a CPU-bound task would delay Raft heartbeats.
const RUNTIME_THREADS_MIN: usize = 2;

/// How long blocking file operations may still run when the process exits.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn arguments_do_not_contradict_each_other() {
        command_line().debug_assert();
    }

    fn parse_line(line: &str) -> Result<Cli, clap::Error> {
        parse(
            format!("quorate-agent {line}")
                .split(' ')
                .map(OsString::from)
                .collect(),
        )
    }

    fn help_of(line: &str) -> String {
        parse_line(line).unwrap_err().to_string()
    }

    #[test]
    fn help_lists_every_command_once_and_local_first() {
        let help = help_of("--help");
        for command in Cli::command().get_subcommands() {
            let rows = help.matches(&format!("\n  {} ", command.get_name())).count();
            assert_eq!(
                rows,
                usize::from(!command.is_hide_set()),
                "{}: {help}",
                command.get_name()
            );
        }
        assert!(
            help.contains("\n\nCommands that start a group:\n  local "),
            "{help}"
        );
        assert!(!help_of("status --help").contains("Example:"));
    }

    #[test]
    fn help_of_restore_and_run_has_headings_and_no_refused_flag() {
        let (restore, run) = (help_of("restore -h"), help_of("run -h"));
        assert!(
            restore.contains("\nVerify instead of restoring:\n      --check "),
            "{restore}"
        );
        assert!(!restore.contains("--restore <FILE>"), "{restore}");
        assert!(run.contains("\nVirtual IPs:\n      --address "), "{run}");
    }

    #[test]
    fn synonym_of_a_verb_parses_as_the_same_command() {
        let parsed = |line: &str| format!("{:?}", parse_line(line).unwrap());
        for (synonym, own) in [
            ("files list", "files ls"),
            ("files delete a", "files rm a"),
            ("kv put a b", "kv set a b"),
            ("kv list a", "kv range a"),
            ("kv rm a", "kv delete a"),
            ("kv lease delete 7", "kv lease revoke 7"),
            ("members rm a", "members remove a"),
            ("tokens rm a", "tokens revoke a"),
            ("adc account list", "adc account ls"),
            ("config get", "config show"),
            ("backup ls --archive a --json", "backup --list --archive a --json"),
            ("backup rm b --archive=a", "backup --remove b --archive a"),
        ] {
            assert_eq!(parsed(synonym), parsed(own));
        }
    }

    #[test]
    fn verb_that_is_a_valid_argument_stays_the_argument() {
        for (line, field) in [
            ("backup ls", r#"file: Some("ls")"#),
            ("devices list", r#"matching: Some("list")"#),
        ] {
            let parsed = format!("{:?}", parse_line(line).unwrap());
            assert!(parsed.contains(field), "{parsed}");
        }
    }

    #[test]
    fn group_can_be_named_before_or_after_the_command() {
        for line in [
            "quorate-agent files ls --dir d",
            "quorate-agent files --dir d ls --json",
            "quorate-agent files put x y --admin h:1 --token-file t --wait 3",
            "quorate-agent files get x -o y",
            "quorate-agent members transfer 5 --dir d",
            "quorate-agent members --service tftp ls",
            "quorate-agent adc ban 10.0.0.0/8 spam --for 30m --dir d",
            "quorate-agent adc --dir d account put op owner",
            "quorate-agent status --json --dir d",
            "quorate-agent run --config c.json",
            "quorate-agent run tftp --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --secret-file s",
            "quorate-agent run --config c.json --name m",
            "quorate-agent backup --service kv --dir d file",
            "quorate-agent restore file --dir d --replicas 3",
            "quorate-agent restore file --check",
            "quorate-agent backup --archive a --name n --wait 2m",
            "quorate-agent run kv --restore-archive a --restore-backup n --restore-before 2026-12-21T09:36:15Z",
            "quorate-agent run kv --archive a --backup n --before 2h",
            "quorate-agent kv get key --dir d --json",
            "quorate-agent kv --endpoint http://h:1 --endpoint http://h:2 swap key old new --blocking",
            "quorate-agent kv set key --local --token-file t",
            "quorate-agent kv cancel 7.1",
            "quorate-agent kv range app/ --limit 5 --dir d",
            "quorate-agent kv lease grant 60 --json",
            "quorate-agent kv lease grant 90s",
            "quorate-agent kv extract server --whole-lines",
            "quorate-agent kv range --keys-only",
            "quorate-agent kv lock name --ttl 5 --dir d -- sh -c true --dir e",
            "quorate-agent kv lock name",
            "quorate-agent kv elect name value",
            "quorate-agent kv elect --listen name --json",
            "quorate-agent kv watch app/ --from 1 --count 2 --json",
            "quorate-agent kv append journal entry",
            "quorate-agent kv entries journal --from 3 --limit 2",
            "quorate-agent kv publish address message",
            "quorate-agent kv subscribe address --count 1",
        ] {
            Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        assert!(Cli::try_parse_from(["quorate-agent", "run"]).is_err());
        assert!(Cli::try_parse_from("quorate-agent files ls --dir d --admin h:1".split(' ')).is_err());
    }

    #[test]
    fn file_refuses_the_archive_flags_that_would_change_its_result() {
        for line in [
            "backup f --archive-key k",
            "backup f --list",
            "restore f --before 2h",
            "restore f --backup b",
        ] {
            let error = Cli::try_parse_from(format!("quorate-agent {line}").split(' ')).unwrap_err();
            assert_eq!(error.kind(), clap::error::ErrorKind::ArgumentConflict, "{line}");
        }
    }

    /// A subcommand's argument shadows a global one of the same name, which clap's own assertions miss. Reading the
    /// global one then panics, because the types differ.
    #[test]
    fn no_argument_takes_the_place_of_a_global_one() {
        fn check(command: &clap::Command, globals: &BTreeSet<&str>) {
            let mut below = globals.clone();
            for argument in command.get_arguments() {
                let id = argument.get_id().as_str();
                assert!(!globals.contains(id), "`{id}` of `{}`", command.get_name());
                if argument.is_global_set() {
                    below.insert(id);
                }
            }
            for command in command.get_subcommands() {
                check(command, &below);
            }
        }
        check(&Cli::command(), &BTreeSet::new());
    }
}
