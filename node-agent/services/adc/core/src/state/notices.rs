//! Executes the orders that send users a message from the hub, or change what newcomers read.

use super::orders::check_text;
use super::{AdcState, Class, Effect, Limits, OrderError, Ordered, folded};

impl AdcState {
    pub(super) fn announce(&mut self, text: &str) -> Ordered {
        check_message(text)?;
        self.notice(Class::Guest, format!("Announcement: {text}"));
        Ok(format!("announced: {text}"))
    }

    pub(super) fn tell_operators(&mut self, by: &str, text: &str) -> Ordered {
        check_message(text)?;
        // The prefix is on every line, so that no line seems to come from the hub or from another operator.
        let lines: Vec<String> = text
            .lines()
            .map(|line| format!("[operators] <{by}> {line}"))
            .collect();
        self.notice(Class::Operator, lines.join("\n"));
        Ok("told the operators".to_owned())
    }

    pub(super) fn tell(&mut self, nick: &str, text: String, limits: &Limits) -> Ordered {
        check_message(&text)?;
        let user = self.user_by_nick(&folded(nick, limits));
        let place = user.and_then(|user| Some((user.home.front()?, user.sid)));
        let (front, sid) = place.ok_or_else(|| OrderError::NoSuchUser(nick.to_owned()))?;
        self.effects.push(Effect::Answered { front, sid, text });
        Ok(format!("told {nick}"))
    }

    pub(super) fn clear_history(&mut self) -> String {
        self.history.clear();
        "cleared the chat history".to_owned()
    }

    fn notice(&mut self, class: Class, text: String) {
        self.effects.push(Effect::Notice { class, text });
    }
}

fn check_message(text: &str) -> Result<(), OrderError> {
    if text.trim().is_empty() {
        return Err(OrderError::Invalid("the message is empty"));
    }
    check_text(text)
}
