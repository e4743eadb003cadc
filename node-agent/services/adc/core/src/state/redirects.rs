//! Users that are sent to another hub (ADC-EXT, RDEX).

use super::orders::check_text;
use super::{AdcState, Class, Departure, Limits, Order, OrderError, Ordered, folded};
use crate::message::{Redirects, are_addresses};

impl AdcState {
    /// Sends a user to another hub, if the user ranks below `class`.
    pub(super) fn redirect(
        &mut self,
        class: Class,
        nick: &str,
        departure: Departure,
        limits: &Limits,
    ) -> Ordered {
        let (address, reason, how) = match &departure {
            Departure::Redirected { address, reason, .. } => (address, reason, ""),
            Departure::RedirectedForGood { address, reason, .. } => (address, reason, " for good"),
            _ => return Err(OrderError::Invalid("the order is not a redirect")),
        };
        check_text(address)?;
        check_text(reason)?;
        let what = format!("redirected {nick}{how} to {address}: {reason}");
        let sid = self.below(class, nick, limits)?;
        self.depart(sid, departure);
        Ok(what)
    }

    /// Validates an order before it is proposed. The check is not part of `apply`, so that members of different
    /// versions apply a log entry identically.
    ///
    /// # Errors
    /// When a redirect's address is not a hub address, or the user's client does not support its protocol.
    pub fn check_order(&self, order: &Order, limits: &Limits) -> Result<(), OrderError> {
        let (Order::Redirect { nick, address, .. } | Order::RedirectForGood { nick, address, .. }) = order
        else {
            return Ok(());
        };
        if !are_addresses(address) {
            return Err(OrderError::Invalid(
                "a redirect address must begin with adc://, adcs:// or dchub://; separate several with commas",
            ));
        }
        match self.user_by_nick(&folded(nick, limits)) {
            Some(user) if !Redirects::of(&user.inf).follows(address) => Err(OrderError::Invalid(
                "the client of this user follows no such address",
            )),
            _ => Ok(()),
        }
    }
}
