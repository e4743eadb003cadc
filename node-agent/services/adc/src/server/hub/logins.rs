//! Logs each login and departure, and keeps the retention of the login history as the options say.

use adc_core::message::{Sid, fields, unescape};
use adc_core::state::{Claim, Command, Departure};
use tracing::info;

use super::Hub;

/// Logs a login at this member.
pub(super) fn log_login(claim: &Claim) {
    info!(nick = claim.nick, cid = %claim.cid, address = %claim.address, "a user logged in");
}

impl Hub {
    /// Logs the departure of a user in the roster, if this member served it. Every member logs users who did not
    /// reconnect, because their own member may have failed.
    pub(super) fn log_departure(&self, sid: Sid, departure: &Departure) {
        let is_own = |home: Option<(u64, u64)>| home.is_some_and(|(front, _)| front == self.me);
        let entry = self.roster.get(sid);
        let Some(entry) = entry.filter(|entry| is_own(entry.home) || *departure == Departure::Lost) else {
            return;
        };
        let field = |name: &str| fields(&entry.inf).find_map(|field| field.strip_prefix(name));
        let nick = unescape(field("NI").unwrap_or_default());
        let address = field("I4").or_else(|| field("I6"));
        let ending = departure.to_string();
        info!(
            nick = &*nick,
            cid = field("ID"),
            address,
            ending,
            "a user departed"
        );
    }

    /// On the leader: commits the configured retention if the directory has another one, or none yet. The first such
    /// entry also extends the directory.
    pub(super) fn keep_visits(&self) {
        let for_ms = self.options.policy.visits_for_ms;
        if self.replica.local(|state| state.visits_for_ms() != Some(for_ms)) && self.maintenance.has_lease() {
            self.maintenance.order(Command::KeepVisits { for_ms });
        }
    }
}
