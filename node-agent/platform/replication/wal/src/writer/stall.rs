//! Waits for space when a write fails although its segment was preallocated. That happens on copy-on-write file
//! systems: on ZFS, and on btrfs if the segment is part of a snapshot or was created by an older version.

use std::io;

use super::Writer;
use crate::shared::{Op, State, is_full, storage_full};

impl Writer {
    /// Writes the current batch, waiting for space if necessary. The batch cannot be rejected, because the in-memory
    /// state already shows it; but it has not been acknowledged either. Each attempt overwrites what a failed one left.
    pub(super) fn write_once_there_is_space(&self) -> io::Result<()> {
        loop {
            let written = self.segment.file.write_at(&self.buffer, self.at);
            match written {
                Err(error) if is_full(&error) => {
                    if !self.await_space(&error) {
                        return Err(error);
                    }
                }
                written => {
                    if std::mem::take(&mut self.shared.lock().stalled) {
                        tracing::info!("the write-ahead log can write to the disk again");
                    }
                    return written;
                }
            }
        }
    }

    /// Waits a while for space. Returns false if the log is stopping or has failed.
    fn await_space(&self, error: &io::Error) -> bool {
        let mut state = self.shared.lock();
        if !state.stalled {
            tracing::warn!(%error, "the write-ahead log is stalled because the disk is full; free disk space");
            state.stalled = true;
        }
        // Flushes fail at once, so that a shutdown does not wait for space.
        let (flushes, others) = std::mem::take(&mut state.queue)
            .into_iter()
            .partition::<Vec<_>, _>(|request| matches!(request.op, Op::Flush));
        state.queue = others.into();
        state.queued_bytes -= flushes.iter().map(|request| request.bytes).sum::<u64>();
        drop(state);
        for request in flushes {
            (request.done)(Err(storage_full(Some(&error.to_string()))));
        }
        let is_running = |state: &mut State| !state.stopping && state.failed.is_none();
        let (mut state, wait) = (self.shared.lock(), self.shared.options.retry_after);
        self.shared.work.wait_while_for(&mut state, is_running, wait);
        is_running(&mut state)
    }
}
