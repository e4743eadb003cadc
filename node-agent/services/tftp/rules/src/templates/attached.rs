//! Renders and checks the templates of boot profiles. A fault of one shows in its device's stage, and raises no alarm.

use bytes::Bytes;
use tftp_boot::ProfileName;
use tftp_boot::inventory::Profile;
use tftp_files::files::Files;
use tftp_files::path::FilePath;

use super::RenderError;
use super::inputs::Inputs;
use super::render::{Job, Role};
use crate::Naming;
use crate::names::RuleSettings;
use crate::template::TemplateRequest;

impl Naming {
    /// Renders the template `path` of a profile with these variables, and without tables.
    pub(crate) async fn render_with(
        &self,
        files: &Files,
        (path, profile): (&FilePath, (&ProfileName, &Profile)),
        variables: Vec<(String, String)>,
        request: &TemplateRequest,
    ) -> Result<Bytes, RenderError> {
        let terms = RuleSettings {
            groups: variables,
            ..RuleSettings::default()
        };
        let (job, mut inputs) = (
            Job::new(path, &terms, request),
            Inputs::new(self, files).of_profile(profile),
        );
        Ok(self
            .templates
            .pool
            .render(&job, &mut inputs, &self.memory)
            .await?
            .bytes)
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
