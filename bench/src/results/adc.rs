//! Results of the chat hub beside uhub.

use super::Summary;
use super::figures::{Figures, Target, readable, targets};
pub(crate) use crate::adc_hub::Measured;

/// The hub that the page and the targets are about.
const OURS: &str = "quorate, 3 members";

impl Summary for Vec<Measured> {
    const NAME: &'static str = "adc";

    fn figures(&self) -> Figures {
        let users = self.iter().map(|one| one.users).max().unwrap_or_default();
        let find = |hub| self.iter().find(|one| one.users == users && one.hub == hub);
        let (ours, uhub) = (find(OURS), find("uhub"));
        let title = format!("{} users, 3 members", readable(Some(users as f64)));
        let mut figures = Figures::beside("uhub", &title);
        let mut pair = |name, read: fn(&Measured) -> Option<f64>| {
            figures.pair(name, ours.and_then(read), uhub.and_then(read));
        };
        pair("all log in, s", |of| of.wave_seconds);
        pair("all log in again at once, s", |of| of.storm_seconds);
        pair("chat lines delivered a second", |of| {
            Some(of.broadcast.as_ref()?.per_second)
        });
        pair("delay of a chat line, p99, ms", |of| {
            Some(of.broadcast.as_ref()?.p99_ms)
        });
        pair("private messages a second", |of| {
            Some(of.relay.as_ref()?.per_second)
        });
        pair("memory of an idle user, KiB", |of| of.idle_kib_per_user);
        pair("leader killed: users cut off", |of| {
            Some(of.loss.as_ref()?.cut as f64)
        });
        pair("leader killed: all users back, ms", |of| {
            Some(of.loss.as_ref()?.all_back_ms)
        });
        figures
    }

    fn targets(&self) -> Vec<Target> {
        // Holds for all numbers of users, or is not met.
        let every = |judge: &dyn Fn(&Measured) -> Option<bool>| {
            let ours = self.iter().filter(|one| one.hub == OURS);
            ours.filter_map(judge).reduce(|all, one| all && one)
        };
        let of_5000 = |judge: &dyn Fn(&Measured) -> Option<bool>| {
            every(&|one| if one.users == 5000 { judge(one) } else { None })
        };
        targets([
            (
                "5,000 users log in within 10 s",
                of_5000(&|one| Some(one.wave_seconds? <= 10.0)),
            ),
            (
                "1.2 million chat lines a second to 5,000 users, 99 % within 120 ms",
                of_5000(&|one| {
                    let chat = one.broadcast.as_ref()?;
                    Some(chat.per_second >= 1.2e6 && chat.p99_ms <= 120.0)
                }),
            ),
            (
                "at most 6 KiB for an idle user",
                every(&|one| Some(one.idle_kib_per_user? <= 6.0)),
            ),
            (
                "no SID for 10,000 connections that say nothing",
                every(&|one| Some(one.sids_spent_on_probes? == 0)),
            ),
            (
                // From one run to the next the rate varies by as much as this.
                "1 % slow readers cost the others at most 10 % of the chat lines",
                every(&|one| {
                    let (slow, all) = (one.broadcast_with_slow_readers.as_ref()?, one.broadcast.as_ref()?);
                    Some(slow.per_second >= 0.9 * all.per_second)
                }),
            ),
            (
                "users of the other members hear nothing for at most 1 s when the leader is killed",
                every(&|one| Some(one.loss.as_ref()?.silence_of_others_ms? <= 1000.0)),
            ),
        ])
    }
}
