//! The worker side: renders one template at a time, under resource limits that the kernel enforces.
//!
//! ```text
//! member: Job, template       worker: SendTable(n)    member: the table       for each table that is not parsed yet
//!                             worker: Failed(reason), or Rendered and the file
//! ```
//! Each message is prefixed with its length (u64, big-endian). Both ends are the same binary, so the format may change.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::thread::{self, JoinHandle};

use minijinja::Value;
use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::path::FilePath;
use crate::state::ContentHash;
use crate::template::{Variables, render_template, table};

/// Heap limit of a worker process, in bytes. A 4 MiB table takes about 25 MiB once parsed.
pub(super) const HEAP_BYTES_MAX: u64 = 256 << 20;
/// CPU time limit of one rendering. The engine's instruction limit (fuel) stops loops much earlier; this limit catches
/// work that fuel does not count.
pub(super) const CPU_SECONDS_MAX: u64 = 10;
/// Stack size for the deepest allowed template, even in a debug build. Only touched pages use memory.
const STACK_BYTES: usize = 64 << 20;
/// Number of parsed JSON tables that a worker caches. It equals the maximum number of tables in one name rule.
const TABLES_MAX: usize = 8;

/// One file to render.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) template: FilePath,
    pub(super) tables: Vec<(FilePath, ContentHash)>,
    pub(super) client: IpAddr,
    pub(super) groups: Vec<(String, String)>,
}

/// A message from the worker to the member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Requests the table at this index of [`Job::tables`].
    SendTable(usize),
    /// The rendered file follows.
    Rendered,
    /// Rendering failed. The message is meant for the template's author.
    Failed(String),
}

/// The entry point of a worker process; see [`Naming::with_template_workers`](crate::Naming::with_template_workers).
/// Renders the templates that arrive on standard input, a Unix socket, until the member closes it.
///
/// # Errors
/// When standard input is not a Unix socket, or the template engine panics.
pub fn render_templates() -> io::Result<()> {
    // When the machine or the container runs out of memory, the kernel should kill this process and not the member.
    std::fs::write("/proc/self/oom_score_adj", "1000").ok();
    // A template that crashes on every request must not fill the disk with core dumps.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    limit(Resource::Data, HEAP_BYTES_MAX + STACK_BYTES as u64);
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    let ended = spawn(socket.into(), limit_cpu)?.join();
    ended.unwrap_or_else(|_| Err(io::Error::other("the template engine panicked")))
}

fn limit_cpu() {
    let used = clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs();
    limit(Resource::Cpu, used + 1 + CPU_SECONDS_MAX);
}

fn limit(resource: Resource, wanted: u64) {
    let maximum = getrlimit(resource).maximum;
    let current = Some(maximum.map_or(wanted, |maximum| maximum.min(wanted)));
    // A sandbox may forbid `setrlimit`. The separate process still protects the member from a stack overflow.
    setrlimit(resource, Rlimit { current, maximum }).ok();
}

/// Starts a thread that runs the jobs arriving on `socket`.
pub(super) fn spawn(socket: UnixStream, before_job: fn()) -> io::Result<JoinHandle<io::Result<()>>> {
    let mut renderer = Renderer {
        socket,
        tables: VecDeque::new(),
    };
    let thread = thread::Builder::new().name("templates".to_owned());
    thread.stack_size(STACK_BYTES).spawn(move || {
        loop {
            before_job();
            match renderer.do_job() {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                done => done?,
            }
        }
    })
}

struct Renderer {
    socket: UnixStream,
    /// LRU cache of parsed tables; the most recently used is last.
    tables: VecDeque<(FilePath, ContentHash, Value)>,
}

impl Renderer {
    fn do_job(&mut self) -> io::Result<()> {
        let job: Job = postcard::from_bytes(&self.receive()?).map_err(io::Error::other)?;
        let template = self.receive()?;
        let mut tables = Vec::new();
        for (index, (path, content)) in job.tables.iter().enumerate() {
            match self.table(index, path, *content)? {
                Ok(rows) => tables.push((path, rows)),
                Err(reason) => return self.reply(&Reply::Failed(reason)),
            }
        }
        let path = &job.template;
        let Ok(template) = str::from_utf8(&template) else {
            return self.reply(&Reply::Failed(format!("the template {path} is not UTF-8")));
        };
        let variables = Variables {
            client: job.client,
            groups: &job.groups,
            tables,
        };
        match render_template(template, &variables) {
            Ok(file) => self.reply(&Reply::Rendered).and_then(|()| self.send(&file)),
            Err(error) => self.reply(&Reply::Failed(format!("the template {path}: {error}"))),
        }
    }

    /// Returns the parsed table, requesting it from the member unless it is cached. The inner error is a parse error.
    fn table(
        &mut self,
        index: usize,
        path: &FilePath,
        content: ContentHash,
    ) -> io::Result<Result<Value, String>> {
        let position = self.tables.iter().position(|(known, ..)| known == path);
        let cached = position.and_then(|position| self.tables.remove(position));
        if self.tables.len() == TABLES_MAX {
            self.tables.pop_front();
        }
        let rows = match cached.filter(|(_, known, _)| *known == content) {
            Some((.., rows)) => rows,
            None => {
                self.reply(&Reply::SendTable(index))?;
                match table(&self.receive()?) {
                    Ok(rows) => rows,
                    Err(error) => return Ok(Err(format!("the table {path}: {error}"))),
                }
            }
        };
        self.tables.push_back((path.clone(), content, rows.clone()));
        Ok(Ok(rows))
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 8];
        self.socket.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::try_from(u64::from_be_bytes(length)).map_err(io::Error::other)?];
        self.socket.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn reply(&mut self, reply: &Reply) -> io::Result<()> {
        self.send(&postcard::to_stdvec(reply).map_err(io::Error::other)?)
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(&(bytes.len() as u64).to_be_bytes())?;
        self.socket.write_all(bytes)
    }
}
