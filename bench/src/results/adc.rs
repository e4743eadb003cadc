//! Results of the ADC hub compared with uhub.

use super::Summary;
use super::figures::{Figures, readable};
pub(crate) use crate::adc_hub::HubMeasurement;

/// The Quorate configuration that the table shows.
const OURS: &str = "quorate, 3 members";

impl Summary for Vec<HubMeasurement> {
    const NAME: &'static str = "adc";

    fn figures(&self) -> Figures {
        let users = self.iter().map(|one| one.users).max().unwrap_or_default();
        let find = |hub| self.iter().find(|one| one.users == users && one.hub == hub);
        let (ours, uhub) = (find(OURS), find("uhub"));
        let title = format!("{} users, 3 members", readable(Some(users as f64)));
        let mut figures = Figures::beside("uhub", &title);
        let mut pair = |name, read: fn(&HubMeasurement) -> Option<f64>| {
            figures.pair(name, ours.and_then(read), uhub.and_then(read));
        };
        pair("initial login of all users, s", |of| of.wave_seconds);
        pair("reconnect storm, s", |of| of.storm_seconds);
        pair("chat messages delivered/s", |of| {
            Some(of.broadcast.as_ref()?.per_second)
        });
        pair("chat latency, p99, ms", |of| Some(of.broadcast.as_ref()?.p99_ms));
        pair("private messages/s", |of| Some(of.relay.as_ref()?.per_second));
        pair("memory per idle user, KiB", |of| of.idle_kib_per_user);
        pair("leader killed: users disconnected", |of| {
            Some(of.loss.as_ref()?.cut as f64)
        });
        pair("leader killed: all reconnected, ms", |of| {
            Some(of.loss.as_ref()?.all_back_ms)
        });
        for (name, ours, uhub) in [
            ("1 member", "quorate, 1 member", "uhub"),
            ("1 member, TLS", "quorate, 1 member, TLS", "uhub, TLS"),
        ] {
            let mut pair = |what, read: fn(&HubMeasurement) -> Option<f64>| {
                figures.pair(
                    format!("{name}: {what}"),
                    find(ours).and_then(read),
                    find(uhub).and_then(read),
                )
            };
            pair("initial login, s", |of| of.wave_seconds);
            pair("chat messages/s", |of| Some(of.broadcast.as_ref()?.per_second));
            pair("private messages/s", |of| Some(of.relay.as_ref()?.per_second));
            pair("memory per idle user, KiB", |of| of.idle_kib_per_user);
        }
        figures
    }

    fn note(&self) -> Option<String> {
        let ours = self
            .iter()
            .filter(|one| one.hub == OURS)
            .max_by_key(|one| one.users)?;
        let rate = readable(Some(ours.broadcast_with_slow_readers.as_ref()?.per_second));
        Some(format!(
            "With 1 % of the users not reading, Quorate delivers {rate} chat messages/s."
        ))
    }
}
