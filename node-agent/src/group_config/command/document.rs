//! Reads and validates a file that holds a group's configuration: a member's whole file, or only the group's options.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use operator_api::config::group::{GroupConfig, STORED, Scope, placeholder};
use operator_api::{AgentConfig, ServiceKind};
use serde_json::Value;

use super::lines;
use crate::group_config::effective::{Effective, Part, stored_text};
use crate::{config, machine, services};

/// A valid file.
#[derive(Debug)]
pub(super) struct Document {
    pub(super) config: GroupConfig,
    /// Its options that had another meaning in earlier versions.
    pub(super) warnings: Vec<String>,
}

/// The service that a file names, if any.
pub(super) fn service_of(file: &Path) -> anyhow::Result<Option<ServiceKind>> {
    Ok(serde_json::from_value(parse(file)?.1["service"]["kind"].take()).ok())
}

/// Reads the group's options from a file, with the content of the files that they name. A relative path starts at the
/// file's directory. An error names the line.
pub(super) fn read(file: &Path, kind: ServiceKind) -> anyhow::Result<Document> {
    cli::services::require(kind)?;
    let (text, fields) = parse(file)?;
    let directory = file.parent().unwrap_or(Path::new("."));
    let validate =
        |fields: &Value| group_config(fields, kind, directory).map_err(|error| format!("{error:#}"));
    validate(&fields).map_err(|why| {
        let line = lines::of_error(&text, &fields, &why, &|fields| validate(fields).err());
        let line = line.map_or_else(String::new, |line| format!(", line {line}"));
        anyhow!("{}{line}: {why}", file.display())
    })
}

/// Validates a file as `read` does. If it is a member's whole file, also validates the machine's settings.
pub(super) fn check(file: &Path, service: Option<ServiceKind>) -> anyhow::Result<Document> {
    let kind = service.or(service_of(file)?);
    let document = read(
        file,
        kind.context("the file has no service.kind: name the service with --service")?,
    )?;
    let fields = parse(file)?.1;
    // Command-line options may supply what a file lacks, so only a complete file is checked as a whole.
    let has = |names: [&str; 2]| names.iter().all(|name| fields.get(name).is_some());
    if has(["seeds", "secretFile"]) || has(["peer", "admin"]) {
        let (own, _) = machine::read(
            service.filter(|_| has(["seeds", "secretFile"])),
            Some(file),
            &machine::Options::default(),
        )?;
        services::check(&Effective::own(own), true)
            .and_then(services::Checked::refuse_flaw)
            .with_context(|| format!("in {}", file.display()))?;
    }
    Ok(document)
}

fn parse(file: &Path) -> anyhow::Result<(String, Value)> {
    let text = String::from_utf8(config::bytes(file)?)
        .map_err(|_| anyhow!("{} is not text in UTF-8", file.display()))?;
    let fields: Value = serde_json::from_str(&text).map_err(|error| {
        let cause = error.to_string();
        let cause = cause.split(" at line ").next().unwrap_or_default().to_owned();
        anyhow!(
            "{}, line {}: {cause}, in column {}",
            file.display(),
            error.line(),
            error.column()
        )
    })?;
    ensure!(fields.is_object(), "{} must hold a JSON object", file.display());
    Ok((text, fields))
}

fn group_config(fields: &Value, kind: ServiceKind, directory: &Path) -> anyhow::Result<Document> {
    let mut group = GroupConfig::of(&typed(fields, kind)?, false);
    let named = Vec::from_iter(
        group
            .file_options()
            .map(|(option, path)| (option, path.to_owned())),
    );
    for (option, path) in named.iter().filter(|(_, path)| path != STORED) {
        let input = base::TextInput::File(directory.join(path));
        group.store(option, stored_text(option, &input)?);
    }
    Ok(Document {
        warnings: warnings(&group, kind)?,
        config: group,
    })
}

/// Validates a configuration as for any machine, and returns its warnings.
pub(super) fn warnings(group: &GroupConfig, kind: ServiceKind) -> anyhow::Result<Vec<String>> {
    let anywhere: AgentConfig = config::typed(placeholder(kind))?;
    services::check(&Effective::of(&anywhere, Some(group), Part::Member)?, false)?.refuse_flaw()
}

/// Parses the group's options in `fields`, with made-up settings in place of the machine's.
fn typed(fields: &Value, kind: ServiceKind) -> anyhow::Result<AgentConfig> {
    let mut whole = placeholder(kind);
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
    config::checked(whole)
}

/// Whether a member's file may have this top-level field. Any other is a mistake, which the parser then names.
fn is_machine_field(name: &str, value: &Value, kind: ServiceKind) -> bool {
    let mut whole = placeholder(kind);
    whole[name] = value.clone();
    machine::OWN_FIELDS.contains(&name) || config::typed::<AgentConfig>(whole).is_ok()
}

#[cfg(test)]
#[cfg(feature = "tftp")]
mod tests {
    use super::*;

    fn refusal(text: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("map"), "r ^a b\nr ( c\n").unwrap();
        std::fs::write(dir.path().join("tftp.json"), text).unwrap();
        let error = read(&dir.path().join("tftp.json"), ServiceKind::Tftp)
            .unwrap_err()
            .to_string();
        error.split_once("tftp.json").unwrap().1.to_owned()
    }

    #[test]
    fn a_mistake_is_refused_with_its_line() {
        let rules = "{\"service\": {\n\"ignoreCase\": true,\n\"names\": [\n{\"pattern\": \"a\"},\n{\"pattern\": \"(\"},\n{}]}}";
        for (text, line, part) in [
            (rules, 5, "rule 2"),
            (
                &rules.replace(r#""(""#, r#""(a)", "to": ["$1_x"]"#),
                5,
                "no group `1_x`",
            ),
            ("{\n\"seeds\": [\"a\"],\n\"adresses\": []}", 3, "adresses"),
            (
                "{\"service\": {\n\"filesMax\": 1,\n\"sessionMax\": 1}}",
                3,
                "sessionMax",
            ),
            (
                "{\"service\": {\n\"filesMax\": 0,\n\"sessionsMax\": 0}}",
                3,
                "sessionsMax",
            ),
            ("{\"service\": {\n\"filesMax\": \"many\"}}", 2, "many"),
            ("{\n\"timing\": \"lan\",\n}", 3, "trailing comma"),
            ("{\"service\": {\n\"mapFile\": \"map\"}}", 2, "line 2"),
            ("{\"service\": {\n\n\"mapFile\": \"gone\"}}", 3, "gone"),
        ] {
            let refusal = refusal(text);
            assert!(
                refusal.starts_with(&format!(", line {line}: ")) && refusal[8..].contains(part),
                "{text}{refusal}"
            );
        }
    }

    #[test]
    fn refusal_that_admits_uploads_gets_a_warning_unless_they_are_write_only() {
        let warnings = |pattern: &str, write_only: bool| {
            let fields = serde_json::json!({"service": {
                "uploads": [{"prefix": "crash/"}, {"prefix": "backup/", "writeOnly": write_only}],
                "names": [{"pattern": "^keys/", "refuse": true}, {"pattern": pattern, "refuse": true}],
            }});
            group_config(&fields, ServiceKind::Tftp, Path::new("."))
                .unwrap()
                .warnings
        };
        let named = warnings("^backup/", false).concat();
        assert!(named.contains("rule 2") && named.contains("`backup/`"), "{named}");
        assert!(warnings("^backup/", true).is_empty());
        assert!(warnings("^backup/.*$", false).is_empty());
    }
}
