//! The pool of template workers. Requests come in bursts, as when all IP phones reboot after a power failure. They
//! queue for a few workers, which cache the parsed tables.

use std::convert::Infallible;
use std::io;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tftp_core::path::FilePath;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::RenderError;
use super::inputs::{Inputs, oversize};
use super::render::{Job, Role, Trial};
use super::worker::{Worker, WorkerFailure};
use crate::files::OpenFile;
use crate::rules::memory::ResponseMemory;
use crate::rules::template::trial::Verdict;
use crate::rules::template::{Finding, TemplateError};

/// Maximum number of concurrent renderings; further requests wait. Each worker has its own copy of the parsed tables.
const WORKERS_MAX: usize = 2;
/// How long a request waits for a worker. Clients give up before that.
const WORKER_WAIT_MAX: Duration = Duration::from_secs(60);
/// A worker that has been idle for this long is stopped to free its memory.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Why a trial has no verdict.
pub(super) struct Untried {
    pub(super) reason: String,
    /// Whether one of the two versions exceeds a worker's limits.
    pub(super) is_beyond_limit: bool,
}

impl From<WorkerFailure> for Untried {
    fn from(failure: WorkerFailure) -> Self {
        Self {
            reason: failure.to_string(),
            is_beyond_limit: matches!(failure, WorkerFailure::Cpu | WorkerFailure::Memory),
        }
    }
}

/// Runs jobs on at most [`WORKERS_MAX`] workers.
#[derive(Debug)]
pub struct TemplatePool {
    /// Builds the command that starts a worker process. If `None`, workers are threads.
    pub(crate) command: Option<fn() -> Command>,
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
    /// Renders a template. The result counts against `memory` until it is dropped.
    pub(super) async fn render(
        &self,
        job: &Job,
        inputs: &mut Inputs<'_>,
        memory: &ResponseMemory,
    ) -> Result<Bytes, RenderError> {
        // Open the files before taking a worker, because opening may have to fetch content from another member.
        let opened = inputs.require(&job.template, &job.tables).await;
        let (template, tables) = opened.map_err(RenderError::Failed)?;
        let _permit = self.permit().await.ok_or(RenderError::Busy)?;
        let failed = |failure| RenderError::Failed(Role::Template.blame(&job.template, failure));
        let mut used = self.take_idle();
        let rendered = loop {
            let is_new = used.is_none();
            let mut worker = used
                .take()
                .map_or_else(|| self.start_worker(), Ok)
                .map_err(failed)?;
            let result = worker.render(job, &template, &tables, inputs).await;
            if let Some(result) = self.settle(worker, is_new, result).await {
                break result.map_err(failed)?;
            }
        };
        let bytes = rendered.map_err(|error| match error {
            TemplateError::Declined(reason) => RenderError::Declined(reason),
            TemplateError::Failed(reason) => RenderError::Failed(reason),
        })?;
        // Keep the worker's permit until the result is charged to the memory budget. That bounds the number of rendered
        // files that are in memory but not charged.
        memory.hold(bytes).await.ok_or(RenderError::Busy)
    }

    /// Checks `file` as the template or table `path`. The error says why that is not possible now.
    pub(super) async fn check(
        &self,
        role: Role,
        path: &FilePath,
        file: &OpenFile,
    ) -> Result<Finding, String> {
        if let Some(reason) = oversize(role, file.version.size) {
            return Ok(Finding::broken(reason));
        }
        let _permit = self.permit().await.ok_or_else(|| RenderError::Busy.to_string())?;
        let mut used = self.take_idle();
        loop {
            let is_new = used.is_none();
            let worker = used.take().map_or_else(|| self.start_worker(), Ok);
            let mut worker = worker.map_err(|failure| failure.to_string())?;
            let result = worker.check(role, path, file).await;
            match self.settle(worker, is_new, result).await {
                Some(Ok(finding)) => return Ok(finding),
                Some(Err(limit @ (WorkerFailure::Cpu | WorkerFailure::Memory))) => {
                    return Ok(Finding::broken(limit.to_string()));
                }
                Some(Err(failure)) => return Err(failure.to_string()),
                None => {}
            }
        }
    }

    /// Tries a template with the `inputs` before and after a change.
    pub(super) async fn judge(&self, trial: &Trial, mut inputs: [Inputs<'_>; 2]) -> Result<Verdict, Untried> {
        let before = inputs[0].require(&trial.template, &trial.tables).await;
        let after = inputs[1].require(&trial.template, &trial.tables).await;
        // Either nothing works now, or a file is removed, which is deliberate.
        let (Ok(before), Ok(after)) = (before, after) else {
            return Ok(Verdict::default());
        };
        let (templates, tables) = ([before.0, after.0], [before.1, after.1].concat());
        let _permit = self.permit().await.ok_or_else(|| Untried {
            reason: RenderError::Busy.to_string(),
            is_beyond_limit: false,
        })?;
        let mut used = self.take_idle();
        loop {
            let is_new = used.is_none();
            let mut worker = used.take().map_or_else(|| self.start_worker(), Ok)?;
            let result = worker.judge(trial, &templates, &tables, &mut inputs).await;
            if let Some(result) = self.settle(worker, is_new, result).await {
                return Ok(result?);
            }
        }
    }

    async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        timeout(WORKER_WAIT_MAX, self.permits.acquire()).await.ok()?.ok()
    }

    fn take_idle(&self) -> Option<Worker> {
        self.idle.lock().pop().map(|(worker, _)| worker)
    }

    /// Takes a worker back after its job. Returns `None` if the job should be retried with a new worker: a reused one
    /// may have been killed while idle, or have leaked memory.
    async fn settle<T>(
        &self,
        worker: Worker,
        is_new: bool,
        result: io::Result<T>,
    ) -> Option<Result<T, WorkerFailure>> {
        match result {
            Ok(done) => {
                self.idle.lock().push((worker, Instant::now()));
                Some(Ok(done))
            }
            Err(error) => {
                let failure = worker.failure(error).await;
                (is_new || failure.is_timeout()).then_some(Err(failure))
            }
        }
    }

    fn start_worker(&self) -> Result<Worker, WorkerFailure> {
        let started = match Worker::start(self.command) {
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
        };
        started.map_err(WorkerFailure::Start)
    }

    /// Stops workers that have been idle for [`IDLE_MAX`].
    pub async fn stop_idle_workers(&self) -> Infallible {
        loop {
            sleep(IDLE_MAX).await;
            self.idle.lock().retain(|(_, since)| since.elapsed() < IDLE_MAX);
        }
    }
}
