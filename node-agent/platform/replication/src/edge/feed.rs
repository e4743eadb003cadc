//! The retries of an edge cache's long polls, and when their failure counts as an outage.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

/// The pause before a failed poll is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// One kind of data that an edge cache copies from its group by long polls.
#[derive(Debug)]
pub struct Feed {
    what: &'static str,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    has_failed: bool,
    /// Since when the polls fail, and why.
    outage: Option<(Instant, String)>,
}

impl Feed {
    /// `what` names the data in the log, such as `the file list`.
    #[must_use]
    pub fn new(what: &'static str) -> Self {
        Self {
            what,
            state: Mutex::default(),
        }
    }

    /// Takes the outcome of a poll, and returns when the next one is due. A single failure is no outage, because the next
    /// poll resumes where it stopped.
    pub async fn after(&self, polled: Result<(), String>) {
        let has_failed = std::mem::replace(&mut self.state.lock().has_failed, polled.is_err());
        let Err(why) = polled else { return };
        debug!(feed = self.what, why, "a poll has failed; retrying");
        if has_failed {
            self.state.lock().outage.get_or_insert_with(|| {
                warn!(
                    feed = self.what,
                    why, "the upstream group is unreachable; this edge cache serves only what it has"
                );
                (Instant::now(), why)
            });
        }
        sleep(RETRY_AFTER).await;
    }

    /// Ends an outage. Call it as soon as data arrives, because a poll may last for minutes.
    pub fn note_data(&self) {
        if let Some((since, _)) = self.state.lock().outage.take() {
            info!(feed = self.what, after = ?since.elapsed(), "the upstream group is reachable again");
        }
    }

    /// Whether the last poll has failed.
    #[must_use]
    pub fn is_retrying(&self) -> bool {
        self.state.lock().has_failed
    }

    /// For how long the polls have been failing, and why; `None` while they work.
    #[must_use]
    pub fn outage(&self) -> Option<(Duration, String)> {
        let state = self.state.lock();
        let (since, why) = state.outage.as_ref()?;
        Some((since.elapsed(), why.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn second_failure_in_a_row_is_an_outage_until_data_arrives() {
        let feed = Feed::new("the keys");
        for polled in [Err("first"), Ok(()), Err("second")] {
            feed.after(polled.map_err(str::to_owned)).await;
            assert_eq!((feed.is_retrying(), feed.outage()), (polled.is_err(), None));
        }
        feed.after(Err("third".to_owned())).await;
        feed.after(Err("fourth".to_owned())).await;
        assert_eq!(feed.outage(), Some((2 * RETRY_AFTER, "third".to_owned())));
        feed.note_data();
        assert_eq!(feed.outage(), None);
    }
}
