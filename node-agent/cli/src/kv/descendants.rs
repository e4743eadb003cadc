//! The processes that a command has started. A shell that is told to stop leaves them running.
//!
//! They are found by their parents, not by a process group: in a group of its own, a command could not read the terminal.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// How often [`Descendants::ended`] looks.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Processes, held by descriptors: their ids may be given to others once they have ended.
#[derive(Default)]
pub(super) struct Descendants(Vec<OwnedFd>);

impl Descendants {
    /// Adds all that descend from `ancestor` now. Once it has ended, they have another parent and are not found.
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
            // It fails if the process has ended, or belongs to another user now.
            pidfd_send_signal(process, signal).ok();
        }
    }

    /// Resolves when all have ended.
    pub(super) async fn ended(&self) {
        for process in &self.0 {
            while poll(
                &mut [PollFd::new(process, PollFlags::IN)],
                Some(&Timespec::default()),
            ) == Ok(0)
            {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

/// proc(5): `PPid:   1234`.
fn parent(process: Pid) -> Option<Pid> {
    let status = std::fs::read(format!("/proc/{}/status", process.as_raw_nonzero())).ok()?;
    let status = String::from_utf8_lossy(&status);
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Pid::from_raw(parent.trim().parse().ok()?)
}
