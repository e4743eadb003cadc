//! Builds the name resolver from the configuration.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, anyhow};
use base::{Reloadable, TextInput};
use ipnet::IpNet;
use operator_api::config::{NameRule, Template, TftpSettings};
use tftp_core::path::FilePath;
use tftp_server::rules::boot::WebPort;
use tftp_server::rules::names::map_file::MapFile;
use tftp_server::rules::names::{Action, Names, RuleSettings};
use tftp_server::rules::{Naming, Users};

pub(super) fn naming(
    tftp: &TftpSettings,
    map_file: Option<TextInput>,
    users_file: Option<TextInput>,
) -> anyhow::Result<Naming> {
    let map_file = map_file.map(|file| {
        let has_had_rules = AtomicBool::new(false);
        Reloadable::load("map file", vec![file], move |contents| {
            let has_rules = !contents[0].trim_ascii().is_empty();
            if has_had_rules.fetch_or(has_rules, Ordering::Relaxed) && !has_rules {
                return Err("it has been emptied: to remove all rules, leave a comment in it".to_owned());
            }
            MapFile::parse_bytes(&contents[0])
        })
    });
    let map_file = map_file.transpose().map_err(|reason| anyhow!(reason))?;
    let rules = tftp.names.iter().map(rule).collect::<anyhow::Result<_>>();
    let rules = rules.context("tftp option names")?;
    let users = users_file
        .map(|file| Reloadable::load("users file", vec![file], |contents| Users::parse(&contents[0])));
    let users = users.transpose().map_err(|reason| anyhow!(reason))?;
    let mut naming = Naming::new(map_file, Names::new(rules), tftp.ignore_case);
    naming.users = users;
    naming.web = tftp.http.as_ref().map(|http| WebPort {
        listen: http.listen,
        has_tls: http.tls.is_some(),
    });
    let uploads = tftp.uploads.iter();
    let naming = naming.with_write_only(uploads.map(|rule| (rule.prefix.as_str(), rule.write_only)));
    let naming = naming.with_public(
        tftp.uploads
            .iter()
            .map(|rule| (rule.prefix.as_str(), rule.public)),
    );
    Ok(naming.with_template_workers(template_worker))
}

/// The command that starts this binary as a template worker. `/proc/self/exe` still refers to the running version after
/// a package upgrade has replaced the file.
fn template_worker() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("quorate-agent").arg("render-templates");
    command
}

fn rule(rule: &NameRule) -> anyhow::Result<tftp_server::rules::names::NameRule> {
    let ignored = rule.ignored_options.iter();
    Ok(tftp_server::rules::names::NameRule {
        pattern: rule
            .pattern
            .parse()
            .with_context(|| format!("the pattern `{}`", rule.pattern))?,
        from: networks(&rule.from)?,
        users: rule.users.clone().unwrap_or_default(),
        action: match &rule.to {
            _ if rule.refuse => Action::Refuse,
            Some(names) => Action::Try(names.clone()),
            None => Action::Keep,
        },
        terms: RuleSettings {
            block_size_max: rule.block_size_max,
            window_size_max: rule.window_size_max,
            ignored_options: ignored.map(|name| name.to_ascii_lowercase()).collect(),
            tables: rule.template.as_ref().map(tables).transpose()?,
            ..RuleSettings::default()
        },
    })
}

fn tables(template: &Template) -> anyhow::Result<Vec<FilePath>> {
    let tables = template.tables.iter();
    let tables = tables.map(|name| FilePath::try_new(name).with_context(|| format!("the table `{name}`")));
    tables.collect()
}

/// Parses the client networks of a rule, and takes those with `!` out of the others, or out of all addresses. An empty
/// result stands for all clients.
pub(super) fn networks(listed: &[String]) -> anyhow::Result<Vec<IpNet>> {
    let parse = |text: &str| {
        text.parse::<IpNet>()
            .with_context(|| format!("`{text}` is not a network in CIDR notation"))
    };
    let (holes, included): (Vec<_>, Vec<_>) = listed.iter().partition(|text| text.starts_with('!'));
    let mut networks = match (&included[..], &holes[..]) {
        ([], [_, ..]) => vec![parse("0.0.0.0/0")?, parse("::/0")?],
        _ => included
            .into_iter()
            .map(|text| parse(text))
            .collect::<Result<_, _>>()?,
    };
    for hole in holes {
        let hole = parse(&hole[1..])?;
        networks = networks
            .into_iter()
            .flat_map(|network| without(network, hole))
            .collect();
    }
    anyhow::ensure!(
        listed.is_empty() || !networks.is_empty(),
        "`from` leaves no client"
    );
    Ok(networks)
}

/// The parts of `network` outside `hole`: at most one for each bit of an address.
fn without(network: IpNet, hole: IpNet) -> Vec<IpNet> {
    if hole.contains(&network) {
        return Vec::new();
    }
    match network.subnets(network.prefix_len() + 1) {
        Ok(halves) if network.contains(&hole) => halves.flat_map(|half| without(half, hole)).collect(),
        _ => vec![network],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_with_an_exclamation_mark_is_left_out() {
        let matched = |listed: &str| {
            let networks = networks(&Vec::from_iter(listed.split(' ').map(str::to_owned))).ok()?;
            let clients = ["10.1.0.1", "10.1.0.2", "10.2.0.1", "192.0.2.1", "fd00::1"];
            Some(clients.map(|client| {
                let client: std::net::IpAddr = client.parse().unwrap();
                u8::from(networks.iter().any(|network| network.contains(&client)))
            }))
        };
        assert_eq!(matched("!10.1.0.0/16"), Some([0, 0, 1, 1, 1]));
        assert_eq!(matched("!10.1.0.1/32 10.0.0.0/8"), Some([0, 1, 1, 0, 0]));
        assert_eq!(matched("!fd00::/8 !10.0.0.0/8"), Some([0, 0, 0, 1, 0]));
        assert_eq!(matched("10.1.0.0/16 !10.0.0.0/8"), None);
    }
}
