//! Shows the progress of a long transfer in one line of standard error, if that is a terminal. In a restore's Job, it
//! prints a line from time to time, which the operator reads.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use operator_api::config::{PROGRESS_PREFIX, PROGRESS_VARIABLE};
use tokio::time::{Instant, sleep};

/// A shorter transfer shows nothing.
const REFRESH: Duration = Duration::from_millis(500);

const LINE_INTERVAL: Duration = Duration::from_secs(5);

static IS_DRAWN: AtomicBool = AtomicBool::new(false);

/// Runs `work`, and shows what it counts in [`base::progress`].
pub async fn shown<T>(work: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let draw = async {
        loop {
            sleep(REFRESH).await;
            if let (done @ 1.., total) = base::progress::read() {
                write!(io::stderr(), "{}\x1b[K\r", line(done, total, started.elapsed())).ok();
                IS_DRAWN.store(true, Ordering::Relaxed);
            }
        }
    };
    let log = async {
        loop {
            sleep(LINE_INTERVAL).await;
            let (done, total) = base::progress::read();
            writeln!(
                io::stderr(),
                "{PROGRESS_PREFIX}{}",
                line(done, total, started.elapsed())
            )
            .ok();
        }
    };
    let result = tokio::select! {
        result = work => result,
        never = log, if std::env::var_os(PROGRESS_VARIABLE).is_some() => never,
        never = draw, if io::stderr().is_terminal() => never,
    };
    erase();
    result
}

/// Makes room for other output.
pub(crate) fn erase() {
    if IS_DRAWN.swap(false, Ordering::Relaxed) {
        write!(io::stderr(), "\x1b[K").ok();
    }
}

fn line(done: u64, total: Option<u64>, time: Duration) -> String {
    let mebi = |bytes| bytes as f64 / f64::from(1 << 20);
    let share = total.map_or_else(String::new, |total| {
        format!(" of {:.1} MiB ({} %)", mebi(total), done * 100 / total)
    });
    format!(
        "{:.1} MiB{share}, {:.1} MiB/s",
        mebi(done),
        mebi(done) / time.as_secs_f64()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_a_percentage_only_if_the_total_is_known() {
        let time = Duration::from_secs(2);
        assert_eq!(
            line(3 << 20, Some(12 << 20), time),
            "3.0 MiB of 12.0 MiB (25 %), 1.5 MiB/s"
        );
        assert_eq!(line(3 << 20, None, time), "3.0 MiB, 1.5 MiB/s");
    }
}
