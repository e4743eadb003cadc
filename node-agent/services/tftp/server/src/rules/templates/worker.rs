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
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufStream};
use tokio::net::UnixStream;
use tokio::process::Child;
use tokio::time::timeout;

use super::RenderError;
use super::inputs::Inputs;
use super::render::{self, CPU_SECONDS_MAX, Found, HEAP_BYTES_MAX, Reply, Task};
use crate::files::OpenFile;
use crate::rules::template::OUTPUT_BYTES_MAX;

/// Wall-clock timeout of a job, for a worker that is paused or starved of CPU time.
pub(super) const JOB_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long to wait for a worker's exit status after its socket has failed.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// A process or thread that renders templates. Dropping this value stops it.
#[derive(Debug)]
pub(super) struct Worker {
    socket: BufStream<UnixStream>,
    process: Option<Child>,
}

/// A task with its files. A trial has those before the change, and then those after it.
pub(super) struct Work<'a, 'b> {
    pub(super) task: Task,
    /// The files that follow the task.
    pub(super) files: &'a [&'a OpenFile],
    /// The tables whose hashes the task has.
    pub(super) tables: &'a [Arc<OpenFile>],
    /// Opens what the template includes.
    pub(super) inputs: &'a mut [Inputs<'b>],
}

/// Why a worker did not finish its job. Each message follows the template's name, and a TFTP ERROR packet truncates it.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerFailure {
    #[error("{}", RenderError::Busy)]
    Busy,
    #[error("its worker has sent the reply to another task")]
    WrongReply,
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
    /// Whether the files are to blame, because they exceed a worker's limits.
    pub(super) const fn is_beyond_limit(&self) -> bool {
        matches!(self, Self::Cpu | Self::Memory)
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

    /// Has the worker do a task, and sends it the files that it requests. Returns its first other reply. After an I/O
    /// error, call [`Worker::failure`].
    pub(super) async fn run(&mut self, work: &mut Work<'_, '_>) -> io::Result<Reply> {
        self.write(&work.task).await?;
        for file in work.files {
            self.send(file).await?;
        }
        loop {
            match postcard::from_bytes(&self.receive().await?).map_err(io::Error::other)? {
                Reply::SendTable(index) => {
                    let table = work.tables.get(index).ok_or(io::ErrorKind::InvalidData)?;
                    self.send(table).await?;
                }
                Reply::Include(version, name) => {
                    let inputs = work.inputs.get_mut(version).ok_or(io::ErrorKind::InvalidData)?;
                    let file = inputs.include(work.task.path(), &name).await;
                    let found: Found = file.clone().map(|file| file.is_some());
                    self.write(&found).await?;
                    match file {
                        Ok(Some(file)) => self.send(&file).await?,
                        Ok(None) | Err(_) => self.socket.flush().await?,
                    }
                }
                Reply::Rendered(_) => return self.receive().await.map(Reply::Rendered),
                reply => return Ok(reply),
            }
        }
    }

    /// Stops the worker, and determines the cause of `error` from its exit status.
    pub(super) async fn failure(self, error: io::Error) -> WorkerFailure {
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
