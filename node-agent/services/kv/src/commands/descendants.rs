//! Tracks the descendant processes of a command. A shell that gets SIGTERM leaves its children running.
//!
//! They are found by parent ID, not by process group: in a process group of its own, the command could not read the
//! terminal.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// How often [`Descendants::ended`] polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A set of processes, held by pidfd because a process ID may be reused after the process exits.
#[derive(Default)]
pub(super) struct Descendants(Vec<OwnedFd>);

impl Descendants {
    /// Adds the current descendants of `ancestor`. Call it before `ancestor` exits, because its children then get a new
    /// parent and can no longer be found.
    pub(super) fn add(&mut self, ancestor: Pid) {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = processes.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
        let mut others: Vec<_> = ids.filter_map(|id| Some((id, parent(id)?))).collect();
        let mut parents = vec![ancestor];
        while let Some(parent) = parents.pop() {
            for (child, _) in others.extract_if(.., |(_, of)| *of == parent) {
                self.0.extend(pidfd_open(child, PidfdFlags::empty()).ok());
                parents.push(child);
            }
        }
    }

    pub(super) fn send(&self, signal: Signal) {
        for process in &self.0 {
            // This fails if the process has exited, or now belongs to another user.
            pidfd_send_signal(process, signal).ok();
        }
    }

    /// Resolves when all processes have exited.
    pub(super) async fn ended(&self) {
        for process in &self.0 {
            while poll(
                &mut [PollFd::new(process, PollFlags::IN)],
                Some(&Timespec::default()),
            ) == Ok(0)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// Reads the parent ID from the line `PPid:` of the process's status file (proc(5)).
fn parent(process: Pid) -> Option<Pid> {
    let status = std::fs::read(format!("/proc/{}/status", process.as_raw_nonzero())).ok()?;
    let status = String::from_utf8_lossy(&status);
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Pid::from_raw(parent.trim().parse().ok()?)
}
