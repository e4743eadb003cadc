//! Reads and validates a file that holds a group's configuration: a member's whole file, or only the group's options.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use operator_api::config::Declaration;
use operator_api::config::group::{
    CLIENT_CA, GroupConfig, KIND, NESTED, Options, STORED, Scope, placeholder,
};
use operator_api::{MemberConfig, ServiceKind};
use serde_json::Value;

use crate::config::effective::{Effective, Part, stored_text};
use crate::config::owners::Owners;
use crate::config::syntax::Parsed;
use crate::config::{Checked, ServiceCheck, machine};

/// A valid file.
#[derive(Debug)]
pub struct ValidFile {
    /// The group's options, with the content of the files that they name.
    pub config: GroupConfig,
    /// The group's options that it names, also with their defaults or with `null`, and `service.kind` if it has that section.
    pub named: BTreeSet<String>,
    /// Whether it is a member's whole file.
    pub is_member_file: bool,
    /// Its settings that no command changes, such as `logLevel`.
    pub machine: Options,
    /// What the file states, but the group does not store.
    pub warnings: Vec<String>,
}

/// The service that a file names, if any.
pub fn service_of(file: &Path) -> anyhow::Result<Option<ServiceKind>> {
    let fields = Value::from(parse(file)?.fields);
    Ok(serde_json::from_value(fields["service"]["kind"].clone()).ok())
}

/// The data directory that a member's file names, if any.
pub fn data_dir_of(file: &Path) -> anyhow::Result<Option<PathBuf>> {
    Ok(parse(file)?
        .fields
        .get("dataDir")
        .and_then(Value::as_str)
        .map(PathBuf::from))
}

/// Reads the group's options from a file, with the content of the files that they name. A relative path starts at the
/// file's directory. An error names the line.
pub fn read(file: &Path, kind: ServiceKind, service_check: ServiceCheck) -> anyhow::Result<ValidFile> {
    let directory = file.parent().unwrap_or(Path::new("."));
    parse(file)?.validated(file, |fields| {
        group_config(&fields, kind, directory, service_check)
    })
}

/// Validates a file as `read` does. If it is a member's whole file, also validates the machine's settings.
pub fn check(
    file: &Path,
    service: Option<ServiceKind>,
    service_check: ServiceCheck,
) -> anyhow::Result<ValidFile> {
    let kind = service.or(service_of(file)?);
    let document = read(
        file,
        kind.context("the file has no service.kind: name the service with --service")?,
        service_check,
    )?;
    let fields = parse(file)?.fields;
    // Command-line options may supply what a file lacks, so only a complete file is checked as a whole.
    let has = |names: [&str; 2]| names.iter().all(|name| fields.contains_key(*name));
    if has(["seeds", "secretFile"]) || has(["peer", "admin"]) {
        let (own, _) = machine::read(
            service.filter(|_| has(["seeds", "secretFile"])),
            Some(file),
            &machine::Options::default(),
        )?;
        service_check(&Effective::own(own), true)
            .and_then(Checked::refuse_flaw)
            .with_context(|| format!("in {}", file.display()))?;
    }
    Ok(document)
}

fn parse(file: &Path) -> anyhow::Result<Parsed> {
    crate::config::file::open(file)?.refuse_repeated()
}

fn group_config(
    fields: &Value,
    kind: ServiceKind,
    directory: &Path,
    service_check: ServiceCheck,
) -> anyhow::Result<ValidFile> {
    let (mut fields, mut named) = (fields.clone(), BTreeSet::new());
    take_names(&mut fields, "", kind, &mut named);
    named.extend(fields.get("service").map(|_| KIND.to_owned()));
    let mut group = GroupConfig::of_member(&typed(&fields, kind)?, false);
    if fields["service"]["clientCaFile"].is_null() {
        // `typed` has made one up.
        group.options.remove(CLIENT_CA);
    }
    let files = Vec::from_iter(
        group
            .file_options()
            .map(|(option, path)| (option, path.to_owned())),
    );
    for (option, path) in files.iter().filter(|(_, path)| path != STORED) {
        let input = base::TextInput::File(directory.join(path));
        group.store(option, stored_text(option, &input)?);
    }
    // A witness's or an edge cache's file lacks the members' options.
    let is_member = fields.get("cache").is_none() && fields.get("role").is_none_or(|role| role == "member");
    let is_member_file = is_member && (fields.get("seeds").is_some() || fields.get("peer").is_some());
    validate(&group, kind, service_check)?;
    let mut warnings = Vec::new();
    let listen = fields["service"]["http"]["listen"]
        .as_str()
        .and_then(|listen| listen.parse::<SocketAddr>().ok());
    if listen.is_some_and(|listen| !listen.ip().is_unspecified() && !is_member_file) {
        warnings.push(
            "the group stores only the port of service.http.listen: set its host in each member's file"
                .to_owned(),
        );
    }
    Ok(ValidFile {
        named,
        is_member_file,
        machine: machine_settings(&fields, kind),
        warnings,
        config: group,
    })
}

/// The settings in a file that no command changes, such as `logLevel`. Those that tell one machine or role from another are
/// left out, so that any machine's file can be applied.
pub(super) fn machine_settings(fields: &Value, kind: ServiceKind) -> Options {
    let is_identity = |name: &str| {
        ["name", "dataDir", "peer", "admin", KIND].contains(&name) || machine::OWN_FIELDS.contains(&name)
    };
    let section = |fields: &Value, prefix: &str| {
        let fields = fields.as_object().into_iter().flatten();
        Vec::from_iter(fields.map(|(name, value)| (format!("{prefix}{name}"), value.clone())))
    };
    let mut settings =
        Options::from_iter([section(fields, ""), section(&fields["service"], "service.")].concat());
    settings.retain(|name, _| {
        name != "service" && !is_identity(name) && Scope::of(kind, name, false) == Scope::Machine
    });
    settings
}

/// Validates a configuration as for any machine.
fn validate(group: &GroupConfig, kind: ServiceKind, service_check: ServiceCheck) -> anyhow::Result<()> {
    let anywhere: MemberConfig = crate::config::file::typed(any_machine(kind))?;
    service_check(
        &Effective::of(&anywhere, Some(group), &Owners::default(), Part::Member)?,
        false,
    )?
    .refuse_flaw()
}

/// A made-up member that has every setting of a machine that an option of the group may require. The real members check
/// that they have it too.
fn any_machine(kind: ServiceKind) -> Value {
    let mut member = placeholder(kind);
    if kind.has_client_ca() {
        member["service"]["tls"] = serde_json::json!({"certFile": "cert.pem", "keyFile": "key.pem"});
        member["service"]["clientCaFile"] = "ca.pem".into();
    }
    member
}

/// Parses the group's options in `fields`, with made-up settings in place of the machine's.
fn typed(fields: &Value, kind: ServiceKind) -> anyhow::Result<MemberConfig> {
    let mut whole = any_machine(kind);
    for (name, value) in fields.as_object().into_iter().flatten() {
        if name == "service" {
            for (name, value) in value.as_object().context("field service: it must be an object")? {
                ensure!(
                    name != "kind" || *value == kind.name(),
                    "field service.kind is {value}, but the group runs {kind}"
                );
                if Scope::of(kind, &format!("service.{name}"), false) != Scope::Machine {
                    whole["service"][name] = value.clone();
                }
            }
        } else if Scope::of(kind, name, false) != Scope::Machine || !is_machine_field(name, value, kind) {
            whole[name] = value.clone();
        }
    }
    crate::config::file::checked(whole)
}

/// Whether a member's file may have this top-level field. Any other is a mistake, which the parser then names.
fn is_machine_field(name: &str, value: &Value, kind: ServiceKind) -> bool {
    let mut whole = placeholder(kind);
    whole[name] = value.clone();
    machine::OWN_FIELDS.contains(&name) || crate::config::file::typed::<MemberConfig>(whole).is_ok()
}

/// Adds the group's options in `fields` to `named`, and removes those that are `null`.
fn take_names(fields: &mut Value, prefix: &str, kind: ServiceKind, named: &mut BTreeSet<String>) {
    let Some(fields) = fields.as_object_mut() else {
        return;
    };
    fields.retain(|name, value| {
        let option = format!("{prefix}{name}");
        if NESTED.contains(&option.as_str()) {
            take_names(value, &format!("{option}."), kind, named);
        }
        let is_of_group =
            Declaration::of(kind, &option).is_some_and(|declared| declared.scope != Scope::Machine);
        named.extend(is_of_group.then_some(option));
        !(is_of_group && value.is_null())
    });
}
