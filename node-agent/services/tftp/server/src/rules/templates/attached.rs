//! Renders and checks the templates of boot profiles. A fault of one shows in its device's stage, and raises no alarm.

use std::collections::BTreeMap;

use base::error_chain;
use bytes::Bytes;
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::RenderError;
use super::inputs::{Inputs, include_paths, oversize};
use super::render::{Job, Role};
use crate::boot::ProfileName;
use crate::boot::inventory::Profile;
use crate::files::Files;
use crate::rules::Naming;
use crate::rules::names::RuleSettings;
use crate::rules::template::TemplateRequest;

impl Naming {
    /// Renders the template `path` of a profile with these variables, and without tables. `read` gets the files that
    /// it has looked for and that are not the profile's own.
    pub(crate) async fn render_with(
        &self,
        files: &Files,
        (path, profile): (&FilePath, (&ProfileName, &Profile)),
        variables: Vec<(String, String)>,
        request: &TemplateRequest,
        read: &mut Vec<(FilePath, Option<ContentHash>)>,
    ) -> Result<Bytes, RenderError> {
        let terms = RuleSettings {
            groups: variables,
            ..RuleSettings::default()
        };
        let (job, mut inputs) = (
            Job::new(path, &terms, request),
            Inputs::new(self, files).of_profile(profile),
        );
        let rendered = self
            .templates
            .pool
            .render(&job, &mut inputs, &self.memory)
            .await?;
        let own = profile.1.paths(profile.0);
        read.extend(
            inputs
                .opened
                .contents()
                .filter(|(path, _)| !own.contains(path.as_str())),
        );
        Ok(rendered)
    }

    /// Makes each attached file that a template includes by name a source: it is attached as `NAME.j2` from then on, and no
    /// client reads it.
    ///
    /// # Errors
    /// When a template cannot be read.
    pub async fn protect_includes(
        &self,
        files: &Files,
        name: &ProfileName,
        profile: &mut Profile,
    ) -> Result<(), String> {
        let (directory, mut unread) = (name.directory(), Vec::from_iter(profile.sources().cloned()));
        while let Some(stored) = unread.pop() {
            let path_of = |file: &str| {
                FilePath::try_new(&format!("{directory}{file}")).map_err(|error| error.to_string())
            };
            let attached = profile.files.iter().find(|(_, file)| file.stored == stored);
            let template = path_of(attached.map_or(&stored, |(name, _)| name))?;
            let text = source(files, &path_of(&stored)?).await?;
            for path in included_names(&text)
                .into_iter()
                .flat_map(|included| include_paths(&template, included))
            {
                let own = path.as_str().strip_prefix(&directory).unwrap_or_default();
                unread.extend(profile.make_source(own));
            }
        }
        Ok(())
    }

    /// Counts the group's files that the templates of profiles include by name as templates, so that their changes are
    /// reviewed. `known` keeps those names for each stored template.
    pub(super) async fn learn_includes_of_profiles(
        &self,
        files: &Files,
        known: &mut BTreeMap<String, Vec<FilePath>>,
    ) {
        let unread = files.local(|state| {
            let mut unread = Vec::new();
            let mut before = std::mem::take(known);
            for (name, profile, _) in state.inventory().profiles() {
                for path in profile
                    .sources()
                    .map(|stored| format!("{}{stored}", name.directory()))
                {
                    match before.remove_entry(&path) {
                        Some(entry) => known.extend([entry]),
                        None => unread.push((path, Vec::from_iter(profile.files.keys().cloned()))),
                    }
                }
            }
            unread
        });
        for (path, attached) in unread {
            let Ok(stored) = FilePath::try_new(&path) else {
                continue;
            };
            if let Ok(text) = source(files, &stored).await {
                let is_attached = |name: &str| {
                    attached
                        .iter()
                        .any(|own| own.trim_end_matches(".j2") == name.trim_end_matches(".j2"))
                };
                let names = included_names(&text)
                    .into_iter()
                    .filter(|name| !is_attached(name));
                known.insert(
                    path,
                    names.filter_map(|name| FilePath::try_new(name).ok()).collect(),
                );
            }
        }
        *self.templates.faults.of_profiles.lock() = known.values().flatten().cloned().collect();
    }

    /// What is wrong with the template `path` whatever its variables are; `None` also if it cannot be checked now.
    pub async fn template_fault(&self, files: &Files, path: &FilePath) -> Option<String> {
        let file = files.open(path).await.ok()?;
        let finding = self
            .templates
            .pool
            .check(Role::Template, path, &file)
            .await
            .ok()?;
        finding.fault.map(|(_, reason)| reason)
    }
}

/// The text of a template; empty if it is too large to be one.
async fn source(files: &Files, path: &FilePath) -> Result<String, String> {
    let file = files.open(path).await.map_err(|error| error_chain(&error))?;
    let (mut bytes, size) = (Vec::new(), file.version.size);
    while (bytes.len() as u64) < size && oversize(Role::Template, size).is_none() {
        let piece = file.piece(bytes.len() as u64..size).await;
        bytes.extend_from_slice(&piece.map_err(|error| error_chain(&error))?);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The quoted texts in the statements that load other templates.
fn included_names(source: &str) -> Vec<&str> {
    let statements = source
        .split("{%")
        .skip(1)
        .filter_map(|rest| rest.split("%}").next());
    let loads = statements.filter(|statement| {
        let statement = statement.trim_start_matches(['-', '+']).trim_start();
        ["include", "import", "from", "extends"]
            .iter()
            .any(|word| statement.starts_with(word))
    });
    loads
        .flat_map(|statement| statement.split(['"', '\'']).skip(1).step_by(2))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_every_statement_that_loads_a_template() {
        let source =
            r#"{%- include ["a", 'b'] %} "c" {% if x == "d" %}{% from "e" import f %}{%extends 'g'%}"#;
        assert_eq!(included_names(source), ["a", "b", "e", "g"]);
    }
}
