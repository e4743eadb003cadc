//! The top page of `--help`. clap lists commands under one heading only, so each group is rendered separately.

use clap::Command;
use member::service::Commands;

/// The headings before and after those of the services, each with its commands. The Debian package's scripts find the
/// commands under headings that start with `Commands`.
const FIRST: [(&str, &[&str]); 2] = [
    ("Commands that start a group", &["local", "run"]),
    (
        "Commands for any group",
        &["status", "config", "members", "tokens", "login", "accept-secret"],
    ),
];
const LAST: (&str, &[&str]) = (
    "Commands for backup and recovery",
    &["backup", "restore", "changes", "recover"],
);

const EXAMPLE: &str = "  quorate-agent local            # runs three members of each service
  quorate-agent status           # in another terminal
  quorate-agent backup --help    # describes one command";

/// Makes the help of `top` list its commands in groups, and end with an example.
pub(crate) fn with_groups(top: Command, of_services: &[Commands]) -> Command {
    let mut headings = Vec::from(FIRST.map(|(heading, names)| (heading, names.to_vec())));
    for commands in of_services {
        let listed = top.get_subcommands().filter(|command| !command.is_hide_set());
        let names = listed.map(Command::get_name).filter(|name| (commands.has)(name));
        match headings
            .iter_mut()
            .find(|(heading, _)| *heading == commands.heading)
        {
            Some((_, shared)) => shared.extend(names),
            None => headings.push((commands.heading, names.collect())),
        }
    }
    headings.push((LAST.0, LAST.1.to_vec()));
    let mut groups = String::new();
    for (heading, names) in headings {
        let commands = names.iter().filter_map(|name| {
            let command = top.find_subcommand(name)?;
            Some(Command::new(command.get_name().to_owned()).about(command.get_about()?.clone()))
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
