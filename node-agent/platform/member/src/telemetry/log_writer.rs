//! Writes the log on a thread of its own, so that a stalled disk or an unread pipe stops no member.
//!
//! A task still waits for its line while the log works, so a process that ends or crashes loses none. Only the lines about
//! single requests are written in batches. While the log stalls, lines are queued, and then dropped and counted.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Maximum size of the queued lines in bytes.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// How long a task waits for its line. After that, none waits until the log has caught up.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the thread collects the lines that no task waits for. Waking it for each would slow small downloads.
const BATCH_TIME: Duration = Duration::from_millis(10);
/// The targets whose lines no task waits for. The thread itself logs under this module's.
const UNAWAITED: [&str; 2] = ["tftp_requests::request_log", module_path!()];

/// The log's destination for `tracing_subscriber`.
pub(crate) struct LogWriter(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    has_work: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    /// The number of lines that were ever queued, of those that are written, and of the last one that a task waits for.
    queued: u64,
    written: u64,
    awaited: u64,
    dropped: u64,
    is_stalled: bool,
    is_idle: bool,
}

/// Takes one line.
pub(crate) struct Line<'a> {
    shared: &'a Shared,
    is_awaited: bool,
}

impl LogWriter {
    /// Starts the thread that writes to `out`. It never ends.
    pub(crate) fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let own = shared.clone();
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || own.write_to(out))?;
        Ok(Self(shared))
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line {
            shared: &self.0,
            is_awaited: true,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Line<'a> {
        Line {
            shared: &self.0,
            is_awaited: !UNAWAITED.contains(&event.target()),
        }
    }
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = self.shared.queue.lock();
        if queue.bytes.len() >= QUEUE_BYTES_MAX {
            queue.dropped += 1;
            return Ok(line.len());
        }
        queue.bytes.extend_from_slice(line);
        queue.queued += 1;
        if std::mem::take(&mut queue.is_idle) || self.is_awaited {
            self.shared.has_work.notify_one();
        }
        if self.is_awaited && !queue.is_stalled {
            let own = queue.queued;
            queue.awaited = own;
            self.shared
                .has_written
                .wait_while_for(&mut queue, |queue| queue.written < own, WAIT_MAX);
            queue.is_stalled |= queue.written < own;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn write_to(&self, mut out: impl Write) -> ! {
        let mut queue = self.queue.lock();
        loop {
            if queue.bytes.is_empty() {
                (queue.is_idle, queue.is_stalled) = (true, false);
                self.has_work
                    .wait_while(&mut queue, |queue| queue.bytes.is_empty());
            }
            self.has_work
                .wait_while_for(&mut queue, |queue| queue.awaited <= queue.written, BATCH_TIME);
            let (bytes, last) = (std::mem::take(&mut queue.bytes), queue.queued);
            let dropped = std::mem::take(&mut queue.dropped);
            MutexGuard::unlocked(&mut queue, || {
                // The members of `local` share one pipe, which keeps only short writes whole.
                for line in bytes.split_inclusive(|byte| *byte == b'\n') {
                    // A full disk or a closed pipe must not stop the member.
                    out.write_all(line).ok();
                }
                if dropped > 0 {
                    tracing::warn!(
                        dropped,
                        "the log has lost lines, because standard error was blocked"
                    );
                }
            });
            queue.written = last;
            self.has_written.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn unread_pipe_blocks_no_task_and_gets_whole_lines_up_to_the_bound() {
        let (reader, pipe) = io::pipe().unwrap();
        let log = LogWriter::start(pipe).unwrap();
        let line = |number: usize| format!("{number:1023}\n");
        let count = 2 * QUEUE_BYTES_MAX / 1024;
        for number in 0..count {
            log.make_writer().write_all(line(number).as_bytes()).unwrap();
        }
        let (queued, dropped) = {
            let queue = log.0.queue.lock();
            (usize::try_from(queue.queued).unwrap(), queue.dropped)
        };
        assert!(dropped > 0 && queued >= count / 2, "{queued} {dropped}");
        for (number, read) in BufReader::new(reader).lines().take(queued).enumerate() {
            assert_eq!(read.unwrap() + "\n", line(number));
        }
    }

    #[test]
    fn line_is_written_when_its_task_continues() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = LogWriter::start(file.reopen().unwrap()).unwrap();
        log.make_writer().write_all(b"last words\n").unwrap();
        let is_stalled = log.0.queue.lock().is_stalled;
        assert!(is_stalled || std::fs::read(file.path()).unwrap() == b"last words\n");
    }
}
