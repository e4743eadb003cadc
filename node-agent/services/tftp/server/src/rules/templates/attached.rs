//! Renders and checks the templates of boot profiles. A fault of one shows in its device's stage, and raises no alarm.

use std::collections::BTreeMap;

use base::error_chain;
use bytes::Bytes;
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::RenderError;
use super::inputs::{Inputs, include_paths, oversize};
use super::render::{Job, Role};
use crate::boot::inventory::Profile;
use crate::boot::{ProfileName, variables};
use crate::files::Files;
use crate::rules::Naming;
use crate::rules::boot::{BootFault, ProfileBoot};

impl ProfileBoot<'_> {
    /// Renders the profile's template `path` with the machine's variables, and without tables. `read` gets the files
    /// that it has looked for and that are not the profile's own.
    pub(crate) async fn render(
        &self,
        path: &FilePath,
        read: &mut Vec<(FilePath, Option<ContentHash>)>,
    ) -> Result<Bytes, BootFault> {
        let (naming, files, url) = (self.naming, self.files, self.server_url());
        let job = Job {
            template: path.clone(),
            tables: Vec::new(),
            request: self.request.clone(),
            groups: files.local(|state| variables::of(state.inventory(), self.name, self.boot, &url)),
        };
        let mut inputs = Inputs::new(naming, files);
        inputs.profile = Some((self.name, self.profile));
        let rendered = naming
            .templates
            .pool
            .render(&job, &mut inputs, &naming.memory)
            .await;
        let own = self.profile.paths(self.name);
        inputs.opened.retain(|path, _| !own.contains(path.as_str()));
        for (path, file) in inputs.opened {
            read.push((path, file.map(|file| file.version.content)));
        }
        rendered.map_err(|error| match error {
            RenderError::Busy => BootFault::Unavailable(error.to_string()),
            _ => BootFault::Faulty(error.to_string()),
        })
    }
}

impl Naming {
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
        known: &mut BTreeMap<FilePath, Vec<FilePath>>,
    ) {
        let stem = |name: &str| name.trim_end_matches(".j2").to_owned();
        let (mut before, mut unread) = (std::mem::take(known), Vec::new());
        files.local(|state| {
            for (name, profile, _) in state.inventory().profiles() {
                let paths = profile.sources().map(|own| format!("{}{own}", name.directory()));
                for path in paths.filter_map(|path| FilePath::try_new(&path).ok()) {
                    match before.remove_entry(&path) {
                        Some(entry) => known.extend([entry]),
                        None => {
                            unread.push((path, Vec::from_iter(profile.files.keys().map(|own| stem(own)))))
                        }
                    }
                }
            }
        });
        for (path, attached) in unread {
            if let Ok(text) = source(files, &path).await {
                let mut names = included_names(&text);
                names.retain(|name| !attached.contains(&stem(name)));
                let paths = names.into_iter().filter_map(|name| FilePath::try_new(name).ok());
                known.insert(path, paths.collect());
            }
        }
        *self.templates.faults.of_profiles.lock() = known.values().flatten().cloned().collect();
    }

    /// What is wrong with the template `path` whatever its variables are; `None` also if it cannot be checked now.
    pub async fn template_fault(&self, files: &Files, path: &FilePath) -> Option<String> {
        let file = files.open(path).await.ok()?;
        let finding = self.templates.pool.check(Role::Template, path, &file).await;
        finding.ok()?.fault.map(|(_, reason)| reason)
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
