//! Lets the periodic tasks of a process wake together. Waking a thread costs more than most of them do.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until the next multiple of `interval` on a clock that all callers share, so for at most `interval`.
pub fn next_tick(interval: Duration) -> Sleep {
    let (epoch, now) = (*EPOCH, Instant::now());
    sleep_until(
        now + interval - Duration::from_nanos_u128((now - epoch).as_nanos() % interval.as_nanos().max(1)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_that_start_at_different_times_share_a_tick() {
        let day = Duration::from_hours(24);
        let first = next_tick(day).deadline();
        next_tick(Duration::from_millis(2)).await;
        assert_eq!(next_tick(day).deadline(), first);
    }
}
