//! Renders templates for individual clients: opens a template and its tables, and passes them to a worker.
//!
//! A change of these files that would make a template fail is refused; see `review`.

mod attached;
mod faults;
mod guard;
mod inputs;
mod pool;
mod render;
mod review;
mod worker;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tracing::{debug, warn};

use super::Naming;
use crate::files::{Files, OpenFile};
use crate::rules::names::map_file::NameRequest;
use crate::rules::names::{Login, Resolution, RuleSettings};
use crate::rules::template::TemplateRequest;
use faults::Faults;
use inputs::Inputs;
use pool::TemplatePool;
use render::Job;
pub use render::render_templates;
pub use review::TRIAL_TIME_MAX;

/// Why a template gives a client no file. The messages are meant for the template's author.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum RenderError {
    /// All workers are busy, or the memory budget for responses is exhausted.
    #[error("the server is busy rendering other templates: try again later")]
    Busy,
    /// The template has nothing for this client, which continues with the next name of its rule.
    #[error("{0}")]
    Declined(String),
    /// Rendering failed.
    #[error("{0}")]
    Failed(String),
}

/// What a client gets for a name; see [`Naming::preview`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preview {
    /// The file that is sent or rendered; `None` if the request fails.
    pub file: Option<FilePath>,
    /// The bytes that the client gets, if the file is a template.
    pub rendered: Option<Bytes>,
}

/// A member's template workers, and what it has learned about its templates.
#[derive(Debug, Default)]
pub struct Templates {
    /// The worker processes.
    pub pool: TemplatePool,
    faults: Faults,
    /// Held from the review of a change until its log entry is applied.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Naming {
    /// Renders the template `path` with the tables and capture groups in `terms`, and raises an alarm if it is faulty.
    /// The result counts against the memory budget until it is dropped.
    pub async fn render(
        &self,
        files: &Files,
        path: &FilePath,
        terms: &RuleSettings,
        request: &TemplateRequest,
    ) -> Result<Bytes, RenderError> {
        let job = Job::new(path, terms, request);
        let mut inputs = Inputs::new(self, files);
        let result = self.templates.pool.render(&job, &mut inputs, &self.memory).await;
        let (opened, faults) = (inputs.opened, &self.templates.faults);
        match &result {
            Err(RenderError::Failed(reason)) => {
                warn!(client = %request.client, path = path.as_str(), reason, "could not render a template");
                let version = |file: Arc<OpenFile>| file.version.version;
                let versions = opened.into_iter().map(|(path, file)| (path, file.map(version)));
                faults.report(path, reason.clone(), versions.collect());
            }
            Ok(_) => {
                let found = opened
                    .iter()
                    .filter_map(|(path, file)| file.as_ref().and(Some(path)));
                let templates = found.filter(|path| !job.tables.contains(path));
                faults.learn(templates.clone());
                let included = templates.filter(|included| *included != path);
                faults.learn_includes(included.map(|path| ("", path.as_str())));
            }
            Err(reason) => {
                debug!(client = %request.client, path = path.as_str(), %reason, "a template gives no file")
            }
        }
        result
    }

    /// Resolves a name and renders its template as for a client, but logs nothing and raises no alarm. The client counts
    /// as logged in as `user`. `note` receives a human-readable trace of each step.
    pub async fn preview(
        &self,
        files: &Files,
        (request, user): (&TemplateRequest, Option<&str>),
        note: &mut (dyn FnMut(fmt::Arguments<'_>) + Send),
    ) -> Preview {
        let asked = NameRequest::read(&request.name, request.client, false);
        let mut declined = Vec::new();
        let (file, rendered) = loop {
            let named = files.local(|state| {
                let login = user.map_or_else(Login::default, Login::of);
                self.resolve(state, asked, &login, &declined, note)
            });
            let (path, terms) = match named {
                Resolution::File(path, terms) if terms.tables.is_some() => (path, terms),
                Resolution::File(path, _) => break (Some(path), None),
                Resolution::Missing(_) | Resolution::Refused => break (None, None),
            };
            let (job, mut inputs) = (Job::new(&path, &terms, request), Inputs::new(self, files));
            match self.templates.pool.render(&job, &mut inputs, &self.memory).await {
                Ok(bytes) => break (Some(path), Some(bytes)),
                Err(RenderError::Declined(reason)) => {
                    note(format_args!("{reason}; trying again without `{path}`"));
                    declined.push(path);
                }
                Err(error) => {
                    note(format_args!("{error}"));
                    break (None, None);
                }
            }
        };
        Preview { file, rendered }
    }
}
