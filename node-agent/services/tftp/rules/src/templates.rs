//! Renders templates for individual clients: opens a template and its tables, and passes them to a worker.
//!
//! A file whose fault shows without a request cannot replace a better one; see `guard`. Other faults show only when
//! a template is rendered. The member then falls back to the files with which that template last worked.

mod faults;
mod guard;
mod inputs;
mod pool;
mod render;
mod worker;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use replication::Replica;
use tftp_files::files::Files;
use tftp_files::path::FilePath;
use tftp_files::state::TftpState;
use tracing::{debug, warn};

use super::Naming;
use crate::names::map_file::NameRequest;
use crate::names::{Login, Resolution, RuleSettings};
use crate::template::{Rendered, TemplateRequest};
use faults::Faults;
use inputs::{Inputs, Opened};
use pool::TemplatePool;
pub use render::render_templates;
use render::{Job, Role};

/// Maximum number of templates whose last working files a member keeps on its disk.
const WORKING_MAX: usize = 256;
/// The alarm for [`Rendered::escapes_twice`]. It omits the value, which may be a password.
const ESCAPES_TWICE: &str = "it escapes a value that looks escaped already, so `&amp;` is served as `&amp;amp;`: \
                             print the value with `|safe` if it is escaped, or with `|e` if it is plain text";

/// Why a template gives a client no file. The messages are meant for the template's author.
#[derive(Debug, thiserror::Error)]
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
    /// For each template and its tables, the files of the last successful rendering.
    working: Mutex<BTreeMap<(FilePath, Vec<FilePath>), Opened>>,
}

/// The result of [`Naming::attempt`].
struct Attempt {
    result: Result<Rendered<Bytes>, RenderError>,
    /// Why the current files failed, also if earlier ones then worked.
    fault: Option<String>,
    /// The current files.
    opened: Opened,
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
        let Attempt {
            result,
            fault,
            opened,
        } = self.attempt(files, &job).await;
        match (fault, &result) {
            (Some(mut reason), _) => {
                if result.is_ok() {
                    reason.push_str(" (this member serves the version that worked before)");
                }
                warn!(client = %request.client, path = path.as_str(), reason, "could not render a template");
                self.templates.faults.report(path, reason, opened.versions());
            }
            (None, Ok(file)) => {
                if file.escapes_twice {
                    warn!(client = %request.client, path = path.as_str(), "a template escaped a value twice");
                    let reason = Role::Template.blame(path, ESCAPES_TWICE);
                    self.templates
                        .faults
                        .report_minor(path, reason, opened.versions());
                }
                self.templates
                    .faults
                    .learn(opened.paths().filter(|path| !job.tables.contains(path)));
                let (key, mut working) = ((job.template, job.tables), lock(&self.templates.working));
                if working.len() == WORKING_MAX && !working.contains_key(&key) {
                    working.pop_first();
                }
                working.insert(key, opened);
            }
            (None, Err(reason)) => {
                debug!(client = %request.client, path = path.as_str(), %reason, "a template gives no file")
            }
        }
        result.map(|file| file.bytes)
    }

    /// Resolves a name and renders its template as for a client, but logs nothing and raises no alarm. The client counts
    /// as logged in as `user`. `note` receives a human-readable trace of each step.
    pub async fn preview(
        &self,
        (files, replica): (&Files, &Replica<TftpState>),
        (request, user): (&TemplateRequest, Option<&str>),
        note: &mut (dyn FnMut(fmt::Arguments<'_>) + Send),
    ) -> Preview {
        let asked = NameRequest {
            name: &request.name,
            client: request.client,
            writes: false,
        };
        let mut declined = Vec::new();
        let (file, rendered) = loop {
            let named = replica.local(|state| {
                let login = user.map_or_else(Login::default, Login::of);
                self.resolve_without(state, asked, &login, &declined, note)
            });
            let (path, terms) = match named {
                Resolution::File(path, terms) if terms.tables.is_some() => (path, terms),
                Resolution::File(path, _) => break (Some(path), None),
                Resolution::Missing(_) | Resolution::Refused => break (None, None),
            };
            let Attempt { result, fault, .. } = self.attempt(files, &Job::new(&path, &terms, request)).await;
            match result {
                Ok(Rendered { bytes, escapes_twice }) => {
                    if escapes_twice {
                        note(format_args!("{}", Role::Template.blame(&path, ESCAPES_TWICE)));
                    }
                    if let Some(fault) = fault {
                        note(format_args!("{fault}; the version that worked before is used"));
                    }
                    break (Some(path), Some(bytes));
                }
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

    /// Renders with the current files, and if these are faulty, with those that worked last.
    async fn attempt(&self, files: &Files, job: &Job) -> Attempt {
        let mut inputs = Inputs::new(self, files, Opened::default());
        let mut result = self.templates.pool.render(job, &mut inputs, &self.memory).await;
        let opened = inputs.opened;
        let fault = match &result {
            Err(RenderError::Failed(reason)) => Some(reason.clone()),
            _ => None,
        };
        // Removing a table is deliberate, and must stop its use.
        if fault.is_some()
            && !job
                .tables
                .iter()
                .chain([&job.template])
                .any(|path| opened.lacks(path))
        {
            let key = (job.template.clone(), job.tables.clone());
            let earlier = lock(&self.templates.working).get(&key).cloned();
            if let Some(earlier) = earlier.filter(|earlier| earlier.differs_from(&opened)) {
                let mut inputs = Inputs::new(self, files, earlier);
                let again = self.templates.pool.render(job, &mut inputs, &self.memory).await;
                result = again.or(result);
            }
        }
        Attempt {
            result,
            fault,
            opened,
        }
    }
}

/// Locks a mutex and ignores poisoning: a panic cannot leave these collections inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
