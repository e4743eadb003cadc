//! Parses backup schedules. Pure.

use std::str::FromStr as _;

use chrono::{DateTime, Utc};
use croner::Cron;

/// A cron schedule, in UTC.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Schedule(Cron);

impl Schedule {
    /// Parses the five cron fields, or a nickname such as `@daily`.
    ///
    /// # Errors
    /// If they are malformed, or match no date.
    pub(crate) fn read(text: &str) -> Result<Self, String> {
        let schedule = Cron::from_str(&text.trim().replace("@midnight", "@daily"))
            .map(Self)
            .map_err(|error| error.to_string())?;
        match schedule.after(0) {
            Some(_) => Ok(schedule),
            None => Err("the schedule matches no date".to_owned()),
        }
    }

    /// The first scheduled time after `time`, both in Unix seconds.
    pub(crate) fn after(&self, time: i64) -> Option<i64> {
        let time: DateTime<Utc> = DateTime::from_timestamp(time, 0)?;
        let next = self.0.find_next_occurrence(&time, false).ok()?;
        Some(next.timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_that_mean_nothing_are_refused() {
        for (text, is_good) in [
            ("*/5 * * * *", true),
            ("0 3 * * MON-FRI", true),
            ("@daily", true),
            ("@midnight", true),
            ("@hourly", true),
            ("@annually", true),
            ("61 * * * *", false),
            ("0 0 30 2 *", false),
            ("daily at three", false),
        ] {
            assert_eq!(Schedule::read(text).is_ok(), is_good, "{text}");
        }
    }
}
