//! Lets bots wait for events in the hub.

use std::time::Duration;

use adc_core::state::{Activity, AdcState};

use super::{HubAdmin, HubAdminError};

/// Maximum number of events in one response.
const ACTIVITIES_MAX: usize = 1000;

/// Events for a bot.
#[derive(Debug)]
pub struct Activities {
    /// The events, oldest first.
    pub activities: Vec<Activity>,
    /// The number to continue from.
    pub next: u64,
    /// Whether events since the requested number are missing.
    pub missed: bool,
}

impl HubAdmin {
    /// The events from the number `from` on, or from now on. Waits up to `wait` for the first. Only works on the leader,
    /// which alone can tell a number of a former hub from one that it has not applied yet.
    ///
    /// # Errors
    /// When this member does not lead.
    pub async fn activities(&self, from: Option<u64>, wait: Duration) -> Result<Activities, HubAdminError> {
        self.confirm_leadership().await?;
        let mut applied = self.replica.applied();
        let from = from.unwrap_or_else(|| self.read(AdcState::next_activity));
        let waiting =
            async { while self.read(AdcState::next_activity) == from && applied.changed().await.is_ok() {} };
        // An empty response is the normal result of a timeout.
        tokio::time::timeout(wait, waiting).await.ok();
        Ok(self.read(|state| {
            let activities: Vec<_> = state
                .activities_since(from)
                .take(ACTIVITIES_MAX)
                .cloned()
                .collect();
            let first = activities
                .first()
                .map_or(state.next_activity(), |first| first.number);
            Activities {
                next: first + activities.len() as u64,
                missed: first != from,
                activities,
            }
        }))
    }
}
