//! The member's handle to a worker: starts it, sends it jobs, and diagnoses its crashes. [`super::render`] describes
//! the protocol.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use rustix::process::Signal;
use serde::Serialize;
use tftp_core::path::FilePath;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufStream};
use tokio::net::UnixStream;
use tokio::process::Child;
use tokio::time::timeout;

use super::inputs::Inputs;
use super::render::{self, CPU_SECONDS_MAX, Found, HEAP_BYTES_MAX, Job, Reply, Role, Task, Trial};
use crate::files::OpenFile;
use crate::rules::template::trial::Verdict;
use crate::rules::template::{Finding, OUTPUT_BYTES_MAX, TemplateError};

/// Wall-clock timeout of a job, for a worker that is paused or starved of CPU time.
const JOB_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long to wait for a worker's exit status after its socket has failed.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// A process or thread that renders templates. Dropping this value stops it.
#[derive(Debug)]
pub(super) struct Worker {
    socket: BufStream<UnixStream>,
    process: Option<Child>,
}

/// Why a worker did not finish its job. Each message follows the template's name, and a TFTP ERROR packet truncates it.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerFailure {
    #[error("could not start a worker: {0}")]
    Start(io::Error),
    #[error("it takes more than {CPU_SECONDS_MAX} s of CPU time")]
    Cpu,
    #[error("its worker did not finish within {} s", JOB_WAIT_MAX.as_secs())]
    Stalled,
    /// Rust aborts on a stack overflow and on a failed allocation alike.
    #[error(
        "it needs more than {} MiB with its tables, or has a value that contains itself or is nested too deeply",
        HEAP_BYTES_MAX >> 20
    )]
    Memory,
    #[error("its worker ended with {0}")]
    Exit(ExitStatus),
    #[error("{}", error_chain(.0))]
    Io(io::Error),
}

impl WorkerFailure {
    pub(super) const fn is_timeout(&self) -> bool {
        matches!(self, Self::Cpu | Self::Stalled)
    }
}

impl Worker {
    /// Starts a worker process with `command`, or a worker thread if it is `None`.
    pub(super) fn start(command: Option<fn() -> Command>) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let process = if let Some(command) = command {
            let mut command = tokio::process::Command::from(command());
            command.stdin(OwnedFd::from(theirs)).kill_on_drop(true);
            // Discard the worker's output: Rust's abort messages would corrupt a JSON log.
            Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
        } else {
            render::spawn(theirs, |_| {})?;
            None
        };
        let socket = BufStream::new(UnixStream::from_std(ours)?);
        Ok(Self { socket, process })
    }

    /// Returns the rendered file, or the template's error. `tables` must match `job.tables`. After an I/O error, call
    /// [`Worker::failure`].
    pub(super) async fn render(
        &mut self,
        job: &Job,
        template: &OpenFile,
        tables: &[Arc<OpenFile>],
        inputs: &mut Inputs<'_>,
    ) -> io::Result<Result<Vec<u8>, TemplateError>> {
        let rendering = async {
            let contents = tables.iter().map(|table| table.version.content).collect();
            self.write(&Task::Render(Box::new(job.clone()), contents)).await?;
            self.send(template).await?;
            match self
                .supply(&job.template, tables, std::slice::from_mut(inputs))
                .await?
            {
                Reply::Rendered => Ok(Ok(self.receive().await?)),
                Reply::Failed(error) => Ok(Err(error)),
                _ => Err(io::ErrorKind::InvalidData.into()),
            }
        };
        timeout(JOB_WAIT_MAX, rendering).await?
    }

    /// Runs a trial. Each argument has the files before the change, and then those after it. After an I/O error, call
    /// [`Worker::failure`].
    pub(super) async fn judge(
        &mut self,
        trial: &Trial,
        templates: &[Arc<OpenFile>; 2],
        tables: &[Arc<OpenFile>],
        inputs: &mut [Inputs<'_>; 2],
    ) -> io::Result<Verdict> {
        let judging = async {
            let contents = tables.iter().map(|table| table.version.content).collect();
            self.write(&Task::Judge(Box::new(trial.clone()), contents))
                .await?;
            for template in templates {
                self.send(template).await?;
            }
            match self.supply(&trial.template, tables, inputs).await? {
                Reply::Judged(verdict) => Ok(verdict),
                _ => Err(io::ErrorKind::InvalidData.into()),
            }
        };
        timeout(JOB_WAIT_MAX, judging).await?
    }

    /// Sends the files that the worker requests, and returns its first other reply.
    async fn supply(
        &mut self,
        template: &FilePath,
        tables: &[Arc<OpenFile>],
        inputs: &mut [Inputs<'_>],
    ) -> io::Result<Reply> {
        loop {
            match self.reply().await? {
                Reply::SendTable(index) => {
                    let table = tables.get(index).ok_or(io::ErrorKind::InvalidData)?;
                    self.send(table).await?;
                }
                Reply::Include(version, name) => {
                    let inputs = inputs.get_mut(version).ok_or(io::ErrorKind::InvalidData)?;
                    let file = inputs.include(template, &name).await;
                    let found: Found = file.clone().map(|file| file.is_some());
                    self.write(&found).await?;
                    match file {
                        Ok(Some(file)) => self.send(&file).await?,
                        Ok(None) | Err(_) => self.socket.flush().await?,
                    }
                }
                reply => return Ok(reply),
            }
        }
    }

    /// Checks `file` as the template or table `path`. After an I/O error, call [`Worker::failure`].
    pub(super) async fn check(
        &mut self,
        role: Role,
        path: &FilePath,
        file: &OpenFile,
    ) -> io::Result<Finding> {
        let checking = async {
            self.write(&Task::Check(role, path.clone())).await?;
            self.send(file).await?;
            match self.reply().await? {
                Reply::Checked(finding) => Ok(finding),
                _ => Err(io::ErrorKind::InvalidData.into()),
            }
        };
        timeout(JOB_WAIT_MAX, checking).await?
    }

    /// Stops the worker, and determines the cause of `error` from its exit status.
    pub(super) async fn failure(self, error: io::Error) -> WorkerFailure {
        if error.kind() == io::ErrorKind::TimedOut {
            return WorkerFailure::Stalled;
        }
        drop(self.socket);
        let Some(mut process) = self.process else {
            return WorkerFailure::Io(error);
        };
        match timeout(EXIT_WAIT_MAX, process.wait()).await {
            Ok(Ok(status)) if !status.success() => match status.signal().and_then(Signal::from_named_raw) {
                Some(Signal::XCPU) => WorkerFailure::Cpu,
                Some(Signal::ABORT | Signal::SEGV) => WorkerFailure::Memory,
                _ => WorkerFailure::Exit(status),
            },
            _ => WorkerFailure::Io(error),
        }
    }

    /// Buffers a message without flushing it.
    async fn write(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let bytes = postcard::to_stdvec(message).map_err(io::Error::other)?;
        self.socket.write_u64(bytes.len() as u64).await?;
        self.socket.write_all(&bytes).await
    }

    async fn reply(&mut self) -> io::Result<Reply> {
        postcard::from_bytes(&self.receive().await?).map_err(io::Error::other)
    }

    async fn send(&mut self, file: &OpenFile) -> io::Result<()> {
        let (mut offset, size) = (0, file.version.size);
        self.socket.write_u64(size).await?;
        while offset < size {
            let chunk = file.piece(offset..size).await.map_err(io::Error::other)?;
            self.socket.write_all(&chunk).await?;
            offset += chunk.len() as u64;
        }
        self.socket.flush().await
    }

    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        let length = usize::try_from(self.socket.read_u64().await?).ok();
        let length = length.filter(|length| *length <= OUTPUT_BYTES_MAX);
        let mut bytes = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        self.socket.read_exact(&mut bytes).await?;
        Ok(bytes)
    }
}
