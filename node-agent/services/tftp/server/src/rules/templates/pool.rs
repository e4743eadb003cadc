//! The pool of template workers. Requests come in bursts, as when all IP phones reboot after a power failure. They
//! queue for a few workers, which cache the parsed tables.

use std::convert::Infallible;
use std::io;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::RenderError;
use super::inputs::{Inputs, oversize};
use super::render::{Job, Reply, Role, Task, Trial};
use super::worker::{JOB_WAIT_MAX, Work, Worker, WorkerFailure};
use crate::files::OpenFile;
use crate::rules::memory::ResponseMemory;
use crate::rules::template::Finding;
use crate::rules::template::trial::Verdict;

/// Maximum number of concurrent renderings; further requests wait. Each worker has its own copy of the parsed tables.
const WORKERS_MAX: usize = 2;
/// How long a request waits for a worker. Clients give up before that.
const WORKER_WAIT_MAX: Duration = Duration::from_secs(60);
/// A worker that has been idle for this long is stopped to free its memory.
const IDLE_MAX: Duration = Duration::from_secs(60);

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
        let work = Work {
            task: Task::Render(Box::new(job.clone()), contents(&tables)),
            files: &[&template],
            tables: &tables,
            inputs: std::slice::from_mut(inputs),
        };
        let failure = match self.run(work).await {
            // Keep the worker's permit until the result is charged to the memory budget. That bounds the number of
            // rendered files that are in memory but not charged.
            Ok((Reply::Rendered(bytes), _permit)) => {
                return memory.hold(bytes).await.ok_or(RenderError::Busy);
            }
            Ok((Reply::Failed(error), _)) => return Err(error),
            Err(WorkerFailure::Busy) => return Err(RenderError::Busy),
            Ok(_) => WorkerFailure::WrongReply,
            Err(failure) => failure,
        };
        Err(RenderError::Failed(Role::Template.blame(&job.template, failure)))
    }

    /// Checks `file` as the template or table `path`. The error says why that is not possible now.
    pub(super) async fn check(
        &self,
        role: Role,
        path: &FilePath,
        file: &OpenFile,
    ) -> Result<Finding, WorkerFailure> {
        if let Some(reason) = oversize(role, file.version.size) {
            return Ok(Finding::broken(reason));
        }
        let work = Work {
            task: Task::Check(role, path.clone()),
            files: &[file],
            tables: &[],
            inputs: &mut [],
        };
        match self.run(work).await {
            Ok((Reply::Checked(finding), _)) => Ok(finding),
            Ok(_) => Err(WorkerFailure::WrongReply),
            Err(failure) if failure.is_beyond_limit() => Ok(Finding::broken(failure.to_string())),
            Err(failure) => Err(failure),
        }
    }

    /// Tries a template with the `inputs` before and after a change.
    pub(super) async fn judge(
        &self,
        trial: &Trial,
        mut inputs: [Inputs<'_>; 2],
    ) -> Result<Verdict, WorkerFailure> {
        let before = inputs[0].require(&trial.template, &trial.tables).await;
        let after = inputs[1].require(&trial.template, &trial.tables).await;
        // Either nothing works now, or a file is removed, which is deliberate.
        let (Ok(before), Ok(after)) = (before, after) else {
            return Ok(Verdict::default());
        };
        let tables = [before.1, after.1].concat();
        let work = Work {
            task: Task::Judge(Box::new(trial.clone()), contents(&tables)),
            files: &[&before.0, &after.0],
            tables: &tables,
            inputs: &mut inputs,
        };
        match self.run(work).await? {
            (Reply::Judged(verdict), _) => Ok(verdict),
            _ => Err(WorkerFailure::WrongReply),
        }
    }

    /// Waits for a worker, and returns its reply with its permit. If a reused worker fails, a new one tries again: the
    /// former may have been killed while idle, or have leaked memory.
    async fn run(&self, mut work: Work<'_, '_>) -> Result<(Reply, SemaphorePermit<'_>), WorkerFailure> {
        let Ok(Ok(permit)) = timeout(WORKER_WAIT_MAX, self.permits.acquire()).await else {
            return Err(WorkerFailure::Busy);
        };
        let mut used = self.idle.lock().pop().map(|(worker, _)| worker);
        loop {
            let is_new = used.is_none();
            let mut worker = used.take().map_or_else(|| self.start_worker(), Ok)?;
            let failure = match timeout(JOB_WAIT_MAX, worker.run(&mut work)).await {
                Ok(Ok(reply)) => {
                    self.idle.lock().push((worker, Instant::now()));
                    return Ok((reply, permit));
                }
                Ok(Err(error)) => worker.failure(error).await,
                Err(_) => return Err(WorkerFailure::Stalled),
            };
            if is_new || matches!(failure, WorkerFailure::Cpu) {
                return Err(failure);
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

fn contents(tables: &[Arc<OpenFile>]) -> Vec<ContentHash> {
    tables.iter().map(|table| table.version.content).collect()
}
