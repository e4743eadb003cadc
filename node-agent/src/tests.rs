//! The command line with the commands of all services.

use std::collections::BTreeMap;
use std::ffi::OsString;

use member::service::Invocation;

use super::AGENT;

fn command_line() -> clap::Command {
    AGENT.install();
    cli::command_line()
}

#[test]
fn arguments_do_not_contradict_each_other() {
    command_line().debug_assert();
}

fn parse_words(line: &str) -> Result<Box<dyn Invocation>, clap::Error> {
    AGENT.install();
    cli::parse(line.split(' ').map(OsString::from).collect())
}

fn parse_line(line: &str) -> Result<Box<dyn Invocation>, clap::Error> {
    parse_words(&format!("quorate-agent {line}"))
}

fn help_of(line: &str) -> String {
    parse_line(line).unwrap_err().to_string()
}

#[test]
fn help_lists_every_command_once_and_local_first() {
    let help = help_of("--help");
    for command in command_line().get_subcommands() {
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
        "quorate-agent restore --into d --archive a --backup n --before 2026-12-21T09:36:15Z",
        "quorate-agent restore --into d --archive a --backup n --before 2h",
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
        parse_words(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    assert!(parse_line("run").is_err());
    assert!(parse_line("files ls --dir d --admin h:1").is_err());
}

#[test]
fn file_refuses_the_archive_flags_that_would_change_its_result() {
    for line in [
        "backup f --archive-key k",
        "backup f --list",
        "restore f --before 2h",
        "restore f --backup b",
    ] {
        let error = parse_line(line).unwrap_err();
        assert_eq!(error.kind(), clap::error::ErrorKind::ArgumentConflict, "{line}");
    }
}

/// A subcommand's argument shadows a global one of the same name, which clap's own assertions miss. Reading the
/// global one then panics, unless both are plain flags.
#[test]
fn no_argument_takes_the_place_of_a_global_one() {
    fn check(command: &clap::Command, globals: &BTreeMap<&str, bool>) {
        let mut below = globals.clone();
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            let is_flag = matches!(argument.get_action(), clap::ArgAction::SetTrue);
            assert!(
                globals.get(id).is_none_or(|global| *global && is_flag),
                "`{id}` of `{}`",
                command.get_name()
            );
            if argument.is_global_set() {
                below.insert(id, is_flag);
            }
        }
        for command in command.get_subcommands() {
            check(command, &below);
        }
    }
    check(&command_line(), &BTreeMap::new());
}
