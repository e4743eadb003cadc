//! The part that all clones of a `Wal` share. Dropping the last clone closes the log.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crate::shared::Shared;

/// Shared by all clones of a `Wal`; dropping it stops the log's threads.
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) threads: Vec<JoinHandle<()>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.lock().stopping = true;
        self.shared.work.notify_all();
        // A callback may hold the last handle. Then this runs on the writer thread, which cannot join itself.
        if self
            .threads
            .iter()
            .any(|thread| thread.thread().id() == thread::current().id())
        {
            return;
        }
        for thread in self.threads.drain(..) {
            // The thread's guard has already recorded any panic.
            let _ = thread.join();
        }
    }
}
