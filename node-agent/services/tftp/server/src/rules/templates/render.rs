//! The worker side: renders one template at a time, under resource limits that the kernel enforces.
//!
//! ```text
//! member: Task::Render, template   worker: SendTable(n)     member: the table            unless it is parsed already
//!                                  worker: Include(name)    member: Found, the file      for each included name
//!                                  worker: Failed(error), or Rendered and the file
//! member: Task::Check, file        worker: Checked(finding)
//! member: Task::Judge, templates   worker: SendTable and Include as above, then Judged(verdict)
//! ```
//! Each message is prefixed with its length (u64, big-endian). Both ends are the same binary, so the format may change.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::RenderError;
use crate::rules::names::RuleSettings;
use crate::rules::template::trial::{Route, Verdict, Version, judge};
use crate::rules::template::{
    Finding, Loader, Table, Template, TemplateError, TemplateRequest, Variables, render_template,
};

/// Heap limit of a worker process, in bytes. A sheet of 50,000 rows takes its own size and about 20 MiB once
/// parsed, and JSON up to twice its size. A trial may use twice the limit, since it holds two versions.
pub(super) const HEAP_BYTES_MAX: u64 = 256 << 20;
/// CPU time limit of one rendering. The engine's instruction limit (fuel) stops loops much earlier; this limit catches
/// work that fuel does not count.
pub(super) const CPU_SECONDS_MAX: u64 = 10;
/// Stack size for the deepest allowed template, even in a debug build. Only touched pages use memory.
const STACK_BYTES: usize = 64 << 20;
/// Number of parsed tables that a worker caches: two versions of the most tables that one name rule can have.
const TABLES_MAX: usize = 16;

/// One file to render.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) template: FilePath,
    pub(super) tables: Vec<FilePath>,
    pub(super) request: TemplateRequest,
    pub(super) groups: Vec<(String, String)>,
}

/// One template to render for its devices, before and after a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) template: FilePath,
    pub(super) tables: Vec<FilePath>,
    pub(super) route: Route,
    /// The MAC addresses of the only devices that the change can affect; empty for all devices.
    pub(super) only: Vec<String>,
    /// Whether the template or a table changes, rather than a file that the template may include.
    pub(super) is_direct: bool,
    /// No further device is tried after this time.
    pub(super) time: Duration,
}

/// What a file is used as.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Role {
    Template,
    Table,
}

/// What the member asks of a worker.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Task {
    /// Render the template that follows. The hashes are those of the job's tables.
    Render(Box<Job>, Vec<ContentHash>),
    /// Check the file that follows.
    Check(Role, FilePath),
    /// Try the two versions of the template that follow. The hashes are those of the tables before the change, and
    /// then those after it.
    Judge(Box<Trial>, Vec<ContentHash>),
}

/// A message from the worker to the member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Requests the table whose hash is at this index.
    SendTable(usize),
    /// Requests the file that the template includes under this name. The number is 1 for the version after a change,
    /// and otherwise 0.
    Include(usize, String),
    /// The rendered file, which follows as a message of its own to save a copy.
    Rendered(#[serde(skip)] Vec<u8>),
    /// There is no rendered file.
    Failed(RenderError),
    /// The result of [`Task::Check`].
    Checked(Finding),
    /// The result of [`Task::Judge`].
    Judged(Verdict),
}

/// The response to [`Reply::Include`]: whether there is such a file, which then follows, or why it cannot be used.
pub(super) type Found = Result<bool, String>;

impl Job {
    pub(super) fn new(template: &FilePath, terms: &RuleSettings, request: &TemplateRequest) -> Self {
        Self {
            template: template.clone(),
            tables: terms.tables.clone().unwrap_or_default(),
            request: request.clone(),
            groups: terms.groups.clone(),
        }
    }
}

impl Task {
    /// The template or table that the task is about.
    pub(super) fn path(&self) -> &FilePath {
        match self {
            Self::Render(job, _) => &job.template,
            Self::Check(_, path) => path,
            Self::Judge(trial, _) => &trial.template,
        }
    }
}

impl Role {
    /// The message for a fault of the file `path`.
    pub(super) fn blame(self, path: &FilePath, reason: impl Display) -> String {
        match self {
            Self::Template => format!("the template {path}: {reason}"),
            Self::Table => format!("the table {path}: {reason}"),
        }
    }
}

/// The entry point of a worker process; see [`Naming::with_template_workers`](crate::rules::Naming::with_template_workers).
/// Renders the templates that arrive on standard input, a Unix socket, until the member closes it.
///
/// # Errors
/// When standard input is not a Unix socket, or the template engine panics.
pub fn render_templates() -> io::Result<()> {
    // When the machine or the container runs out of memory, the kernel should kill this process and not the member.
    std::fs::write("/proc/self/oom_score_adj", "1000").ok();
    // A template that crashes on every request must not fill the disk with core dumps.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    let ended = spawn(socket.into(), set_limits)?.join();
    ended.unwrap_or_else(|_| Err(io::Error::other("the template engine panicked")))
}

/// Limits the heap, and the CPU time from now on.
fn set_limits(heap_bytes: u64) {
    limit(Resource::Data, heap_bytes + STACK_BYTES as u64);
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
pub(super) fn spawn(socket: UnixStream, set_limits: fn(u64)) -> io::Result<JoinHandle<io::Result<()>>> {
    let mut renderer = Renderer {
        member: Arc::new(Member(socket)),
        tables: VecDeque::new(),
        set_limits,
    };
    let thread = thread::Builder::new().name("templates".to_owned());
    thread.stack_size(STACK_BYTES).spawn(move || {
        loop {
            match renderer.do_job() {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                done => done?,
            }
        }
    })
}

struct Renderer {
    member: Arc<Member>,
    /// LRU cache of parsed tables; the most recently used is last.
    tables: VecDeque<(FilePath, ContentHash, Table)>,
    set_limits: fn(u64),
}

/// The connection to the member.
struct Member(UnixStream);

impl Renderer {
    fn do_job(&mut self) -> io::Result<()> {
        let task = postcard::from_bytes(&self.member.receive()?).map_err(io::Error::other)?;
        let versions = if matches!(task, Task::Judge(..)) { 2 } else { 1 };
        (self.set_limits)(versions * HEAP_BYTES_MAX);
        let file = self.member.receive()?;
        let reply = match task {
            Task::Check(Role::Template, _) => Reply::Checked(Finding::of_template(file)),
            Task::Check(Role::Table, path) => Reply::Checked(Finding::of_table(&path, file)),
            Task::Judge(trial, contents) => {
                let templates = [file, self.member.receive()?];
                Reply::Judged(self.judge(&trial, &contents, templates)?.unwrap_or_default())
            }
            Task::Render(job, contents) => self.render(&job, &contents, file)?,
        };
        self.member.reply(&reply)
    }

    fn render(&mut self, job: &Job, contents: &[ContentHash], template: Vec<u8>) -> io::Result<Reply> {
        let failed = |role: Role, path, reason| Reply::Failed(RenderError::Failed(role.blame(path, reason)));
        self.forget_other_versions(&job.tables, contents);
        let mut tables = Vec::new();
        for (index, (path, content)) in job.tables.iter().zip(contents).enumerate() {
            match self.table(index, path, *content)? {
                Ok(table) => tables.push((path, table)),
                Err(reason) => return Ok(failed(Role::Table, path, reason)),
            }
        }
        let variables = Variables {
            request: &job.request,
            groups: &job.groups,
            tables,
        };
        let (path, loader) = (&job.template, self.loader(0));
        Ok(match render_template(path, template, &variables, loader) {
            Ok(bytes) => Reply::Rendered(bytes),
            Err(TemplateError::Declined(reason)) => Reply::Failed(RenderError::Declined(format!(
                "the template {path} has nothing for this request: {reason}"
            ))),
            Err(TemplateError::Failed(reason)) => failed(Role::Template, path, reason),
        })
    }

    /// `None` if the change cannot affect the template, or a version cannot be parsed. [`Task::Check`] finds the latter.
    fn judge(
        &mut self,
        trial: &Trial,
        contents: &[ContentHash],
        [before, after]: [Vec<u8>; 2],
    ) -> io::Result<Option<Verdict>> {
        let parse = |version, bytes| Template::parse(&trial.template, bytes, self.loader(version));
        let (Ok(before), Ok(after)) = (parse(0, before), parse(1, after)) else {
            return Ok(None);
        };
        if !trial.is_direct && !after.has_includes() {
            return Ok(None);
        }
        self.forget_other_versions(&trial.tables, contents);
        let (set_limits, mut tables) = (self.set_limits, Vec::new());
        for (index, (path, content)) in trial.tables.iter().cycle().zip(contents).enumerate() {
            let Ok(table) = self.table(index, path, *content)? else {
                return Ok(None);
            };
            tables.push((path, table));
            set_limits(2 * HEAP_BYTES_MAX);
        }
        let after = Version {
            template: after,
            tables: tables.split_off(trial.tables.len()),
        };
        let before = Version {
            template: before,
            tables,
        };
        let now = || Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        let deadline = now() + trial.time;
        let verdict = judge((before, after), (&trial.route, &trial.only), &mut || {
            // Each rendering has the CPU time of a real one.
            set_limits(2 * HEAP_BYTES_MAX);
            now() < deadline
        });
        Ok(Some(verdict))
    }

    fn loader(&self, version: usize) -> Loader {
        let member = self.member.clone();
        Arc::new(move |name| member.include(version, name).map_err(|error| error.to_string())?)
    }

    /// Frees the memory of the versions of these tables that a job does not use.
    fn forget_other_versions(&mut self, paths: &[FilePath], contents: &[ContentHash]) {
        self.tables
            .retain(|(path, content, _)| !paths.contains(path) || contents.contains(content));
    }

    /// Returns the parsed table, requesting it from the member unless it is cached. The inner error is a parse error.
    fn table(
        &mut self,
        index: usize,
        path: &FilePath,
        content: ContentHash,
    ) -> io::Result<Result<Table, String>> {
        let is_wanted = |known: &(FilePath, ContentHash, Table)| (&known.0, known.1) == (path, content);
        let cached = self
            .tables
            .iter()
            .position(is_wanted)
            .and_then(|at| self.tables.remove(at));
        if self.tables.len() == TABLES_MAX {
            self.tables.pop_front();
        }
        let table = match cached {
            Some((.., table)) => table,
            None => {
                self.member.reply(&Reply::SendTable(index))?;
                match Table::parse(path, self.member.receive()?) {
                    Ok(table) => table,
                    Err(reason) => return Ok(Err(reason)),
                }
            }
        };
        self.tables.push_back((path.clone(), content, table.clone()));
        Ok(Ok(table))
    }
}

impl Member {
    fn include(&self, version: usize, name: &str) -> io::Result<Result<Option<Vec<u8>>, String>> {
        self.reply(&Reply::Include(version, name.to_owned()))?;
        let found: Found = postcard::from_bytes(&self.receive()?).map_err(io::Error::other)?;
        Ok(match found {
            Ok(true) => Ok(Some(self.receive()?)),
            Ok(false) => Ok(None),
            Err(reason) => Err(reason),
        })
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        let mut length = [0; 8];
        (&self.0).read_exact(&mut length)?;
        let mut bytes = vec![0; usize::try_from(u64::from_be_bytes(length)).map_err(io::Error::other)?];
        (&self.0).read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn reply(&self, reply: &Reply) -> io::Result<()> {
        self.send(&postcard::to_stdvec(reply).map_err(io::Error::other)?)?;
        match reply {
            Reply::Rendered(bytes) => self.send(bytes),
            _ => Ok(()),
        }
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        (&self.0).write_all(&(bytes.len() as u64).to_be_bytes())?;
        (&self.0).write_all(bytes)
    }
}
