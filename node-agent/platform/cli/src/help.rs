//! The top page of `--help`. clap lists commands under one heading only, so each group is rendered separately.

use clap::Command;

/// Each heading with its commands. The Debian package's scripts find the commands under headings that start with
/// `Commands`.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Commands that start a group", &["local", "run"]),
    (
        "Commands for any group",
        &["status", "config", "members", "tokens", "accept-secret"],
    ),
    (
        "Commands for the boot server",
        &["files", "boot", "profiles", "devices"],
    ),
    ("Commands for the store and the hub", &["kv", "adc"]),
    (
        "Commands for backup and recovery",
        &["backup", "restore", "changes", "recover"],
    ),
];

const EXAMPLE: &str = "  quorate-agent local            # runs three members of each service
  quorate-agent status           # in another terminal
  quorate-agent backup --help    # describes one command";

/// Makes the help of `top` list its commands in groups, and end with an example.
pub(crate) fn with_groups(top: Command) -> Command {
    let mut groups = String::new();
    for (heading, names) in GROUPS {
        // A build may lack a service, and with it the commands.
        let commands = names.iter().filter_map(|name| {
            let about = top.find_subcommand(name)?.get_about()?;
            Some(Command::new(*name).about(about.clone()))
        });
        let mut group = Command::new("group")
            .subcommands(commands)
            .subcommand_help_heading(heading)
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .help_template("{all-args}");
        if group.has_subcommands() {
            groups += &format!("{}\n", group.render_help().ansi());
        }
    }
    let header = *top.get_styles().get_header();
    top.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}\
         {header}Options:{header:#}\n{{options}}\n\n\
         {header}Example:{header:#}\n{EXAMPLE}"
    ))
}
