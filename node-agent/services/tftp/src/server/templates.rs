//! Renders templates for individual clients: opens a template and its tables, and passes them to a worker.

mod render;
mod worker;

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::memory::ResponseMemory;
use crate::files::{Files, GetError, OpenFile};
use crate::names::RuleSettings;
use crate::path::FilePath;
use render::Job;
pub use render::render_templates;
use worker::Worker;

/// Maximum size of a template or table in bytes: enough for a table of ten thousand phones.
const SOURCE_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of concurrent renderings; further requests wait. Each worker has its own copy of the parsed tables.
const WORKERS_MAX: usize = 2;
/// How long a request waits for a worker. Clients give up before that.
const WORKER_WAIT_MAX: Duration = Duration::from_secs(60);
/// A worker that has been idle for this long is stopped to free its memory.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Why a template could not be rendered for a client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenderError {
    /// All workers are busy, or the memory budget for responses is exhausted.
    #[error("the server is busy rendering other templates: try again later")]
    Busy,
    /// Rendering failed. The message is meant for the template's author.
    #[error("{0}")]
    Failed(String),
}

/// The pool of template workers. Requests come in bursts, as when all IP phones reboot after a power failure. They
/// queue for a few workers, which cache the parsed JSON tables.
#[derive(Debug)]
pub(crate) struct TemplatePool {
    /// Builds the command that starts a worker process. If `None`, workers are threads.
    pub(super) command: Option<fn() -> Command>,
    /// Idle workers, each with the time of its last job; the most recently used is last.
    idle: Mutex<Vec<(Worker, Instant)>>,
    permits: Semaphore,
}

impl Default for TemplatePool {
    fn default() -> Self {
        Self {
            command: None,
            idle: Mutex::default(),
            permits: Semaphore::new(WORKERS_MAX),
        }
    }
}

impl TemplatePool {
    /// Renders the template `path` for `client`. The result counts against `memory` until it is dropped.
    pub(super) async fn render_for_client(
        &self,
        (files, memory): (&Files, &ResponseMemory),
        path: &FilePath,
        terms: &RuleSettings,
        client: IpAddr,
    ) -> Result<Bytes, RenderError> {
        // Open the files before taking a worker, because opening may have to fetch content from another member.
        let template = open(files, path).await?;
        let (mut tables, mut named) = (Vec::new(), Vec::new());
        for path in terms.tables.iter().flatten() {
            let table = open(files, path).await?;
            named.push((path.clone(), table.version.content));
            tables.push(table);
        }
        let job = Job {
            template: path.clone(),
            tables: named,
            client,
            groups: terms.groups.clone(),
        };
        let Ok(Ok(_permit)) = timeout(WORKER_WAIT_MAX, self.permits.acquire()).await else {
            return Err(RenderError::Busy);
        };
        let bytes = self.render(&job, &template, &tables).await;
        // Keep the worker's permit until the result is charged to the memory budget. That bounds the number of rendered
        // files that are in memory but not charged.
        let held = memory.hold(bytes.map_err(RenderError::Failed)?).await;
        held.ok_or(RenderError::Busy)
    }

    async fn render(&self, job: &Job, template: &OpenFile, tables: &[OpenFile]) -> Result<Vec<u8>, String> {
        let failed = |reason: String| format!("the template {}: {reason}", job.template);
        let mut used = self.idle().pop().map(|(worker, _)| worker);
        loop {
            let is_new = used.is_none();
            let mut worker = match used.take() {
                Some(worker) => worker,
                None => self
                    .start_worker()
                    .map_err(|error| failed(format!("could not start a worker: {error}")))?,
            };
            match worker.render(job, template, tables).await {
                Ok(rendered) => {
                    self.idle().push((worker, Instant::now()));
                    return rendered;
                }
                Err(error) => {
                    let failure = worker.failure(error).await;
                    // Retry once with a fresh worker. A reused one may have been killed while idle, or have leaked
                    // memory.
                    if is_new || failure.is_timeout() {
                        return Err(failed(failure.to_string()));
                    }
                }
            }
        }
    }

    fn start_worker(&self) -> io::Result<Worker> {
        match Worker::start(self.command) {
            // The worker binary cannot be found, for example in a chroot without /proc. Fall back to a thread: working
            // templates matter more than isolation.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                warn!(
                    %error,
                    "the template worker's binary is missing: templates are rendered without limits on memory and CPU \
                     time"
                );
                Worker::start(None)
            }
            started => started,
        }
    }

    /// Stops workers that have been idle for [`IDLE_MAX`].
    pub(super) async fn stop_idle_workers(&self) -> Infallible {
        loop {
            sleep(IDLE_MAX).await;
            self.idle().retain(|(_, since)| since.elapsed() < IDLE_MAX);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Worker, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn open(files: &Files, path: &FilePath) -> Result<OpenFile, RenderError> {
    let file = files.open(path).await.map_err(|error| match error {
        GetError::NotFound(path) => RenderError::Failed(format!("there is no file {path}")),
        error @ GetError::Fetch(_) => RenderError::Failed(error_chain(&error)),
    })?;
    let size = file.version.size;
    if size > SOURCE_BYTES_MAX {
        let reason =
            format!("{path} has {size} bytes, but templates and tables are limited to {SOURCE_BYTES_MAX}");
        return Err(RenderError::Failed(reason));
    }
    Ok(file)
}
