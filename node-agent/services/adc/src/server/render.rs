//! Formats changes of the replicated state as the ADC lines that are sent to users.

use adc_core::message::{LineBuilder, Redirects, Sid, escape, fields, unescape};
use adc_core::session::bot::is_command;
use adc_core::state::{ChatLine, Departure};
use bytes::{BufMut as _, BytesMut};

/// Seconds after which a user that lost its session may log in again.
const AGAIN_S: u64 = 1;

/// Appends a chat line (ADC 1.0.3, MSG), with the hub's timestamp in the extension field `TS`.
pub(super) fn put_said(lines: &mut BytesMut, said: &ChatLine) {
    lines.put_slice(b"BMSG ");
    lines.put_slice(&said.sid.text());
    lines.put_u8(b' ');
    lines.put_slice(said.text.as_bytes());
    if said.third_person {
        lines.put_slice(b" ME1");
    }
    lines.put_slice(format!(" TS{}\n", said.unix_ms / 1000).as_bytes());
}

/// Formats a line of the chat history. The hub is its sender, because the author may have left. Returns an empty string
/// if the line looks like a command: version 0.1.0 recognised fewer mistyped commands, so its history may hold
/// passwords.
pub(super) fn history_line(said: &ChatLine) -> String {
    // Extension parameters are not replayed from the history.
    let text = fields(&said.text).next().unwrap_or_default();
    if is_command(&unescape(text)) {
        return String::new();
    }
    let seconds = said.unix_ms / 1000;
    let (hour, minute) = (seconds / 3600 % 24, seconds / 60 % 60);
    let nick = &said.nick;
    let who = if said.third_person {
        format!("* {nick}")
    } else {
        format!("<{nick}>")
    };
    LineBuilder::new("IMSG")
        .raw(&format!(
            "{}{}",
            escape(&format!("[{hour:02}:{minute:02} UTC] {who} ")),
            text
        ))
        .named("TS", seconds)
        .end()
}

/// Formats a chat message from the hub itself.
pub(super) fn notice(text: &str) -> String {
    let lines = text.lines().map(|line| LineBuilder::new("IMSG").arg(line).end());
    lines.collect()
}

/// The hub's `INF` with its name.
pub(super) fn hub_name(name: &str) -> String {
    LineBuilder::new("IINF").named("NI", name).end()
}

/// The hub's `INF` with the topic as its description.
pub(super) fn topic(topic: &str) -> String {
    LineBuilder::new("IINF").named("DE", topic).end()
}

/// Formats the `QUI` that notifies other users of a departure (ADC 1.0.3, QUI).
pub(super) fn gone(sid: Sid, departure: &Departure, by: Option<Sid>) -> String {
    let quit = LineBuilder::new(&format!("IQUI {sid}"));
    match departure {
        // The `DI` flag tells other clients to end their transfers with the kicked user.
        Departure::Kicked { reason, .. } => initiated(quit, by).named("MS", reason).named("DI", 1).end(),
        Departure::Redirected { .. } | Departure::RedirectedForGood { .. } => initiated(quit, by).end(),
        _ => quit.end(),
    }
}

fn initiated(quit: LineBuilder, by: Option<Sid>) -> LineBuilder {
    match by {
        Some(by) => quit.named("ID", by),
        None => quit,
    }
}

/// Formats the final lines for a user that is being disconnected. The user's `INF` determines which redirects its
/// client supports.
pub(super) fn last_words(
    sid: Sid,
    inf: &str,
    departure: &Departure,
    by: Option<Sid>,
    unix_ms: u64,
) -> String {
    let quit = LineBuilder::new(&format!("IQUI {sid}"));
    match departure {
        Departure::Kicked {
            reason,
            until_unix_ms,
            banned,
            ..
        } => {
            let left_s = until_unix_ms.map(|until| until.saturating_sub(unix_ms).div_ceil(1000));
            let (code, retry) = match (banned, left_s) {
                (false, _) => (230, None),
                (true, None) => (231, Some("-1".to_owned())),
                (true, Some(left)) => (232, Some(left.to_string())),
            };
            let mut status = LineBuilder::new(&format!("ISTA {code}")).arg(reason);
            let mut quit = initiated(quit, by).named("MS", reason);
            if let Some(retry) = retry {
                if code == 232 {
                    status = status.named("TL", &retry);
                }
                quit = quit.named("TL", retry);
            }
            status.end() + &quit.end()
        }
        Departure::Redirected { address, reason, .. }
        | Departure::RedirectedForGood { address, reason, .. } => {
            let is_for_good = matches!(departure, Departure::RedirectedForGood { .. });
            Redirects::of(inf)
                .name(initiated(quit, by), address, is_for_good)
                .named("MS", reason)
                .end()
        }
        Departure::Left | Departure::Dropped { .. } => quit.end(),
        Departure::Lost | Departure::Moved | Departure::GaveWay => {
            quit.named("MS", "Please log in again").named("TL", AGAIN_S).end()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kick_tells_who_why_and_for_how_long() {
        let kicked = |until_unix_ms, banned| Departure::Kicked {
            by: "op".to_owned(),
            reason: "be nice".to_owned(),
            until_unix_ms,
            banned,
        };
        let (sid, op) = (Sid::from_number(0), Sid::from_number(1));
        let words = |departure: &Departure| last_words(sid, "", departure, Some(op), 1000);
        assert_eq!(
            words(&kicked(None, false)),
            "ISTA 230 be\\snice\nIQUI AAAB IDAAAC MSbe\\snice\n"
        );
        assert_eq!(
            words(&kicked(None, true)),
            "ISTA 231 be\\snice\nIQUI AAAB IDAAAC MSbe\\snice TL-1\n"
        );
        assert_eq!(
            words(&kicked(Some(2500), true)),
            "ISTA 232 be\\snice TL2\nIQUI AAAB IDAAAC MSbe\\snice TL2\n"
        );
        assert_eq!(
            gone(sid, &kicked(None, false), None),
            "IQUI AAAB MSbe\\snice DI1\n"
        );
        assert_eq!(gone(sid, &Departure::Left, Some(op)), "IQUI AAAB\n");
    }

    #[test]
    fn passwords_that_were_stored_as_chat_are_not_told() {
        let told = |text: &str| {
            let said = ChatLine {
                number: 0,
                unix_ms: 0,
                sid: Sid::from_number(0),
                nick: "ann".into(),
                text: text.into(),
                third_person: false,
            };
            history_line(&said)
        };
        assert_eq!(
            told("hi\\sall XXmore"),
            "IMSG [00:00\\sUTC]\\s<ann>\\shi\\sall TS0\n"
        );
        assert_eq!(told("!reg\\scarol\\soperator\\sHunter2"), "");
    }

    #[test]
    fn a_redirect_names_hubs_that_the_client_knows() {
        let (by, reason) = ("op".to_owned(), "moved".to_owned());
        let address = "adcs://a,adc://b".to_owned();
        let once = Departure::Redirected {
            by: by.clone(),
            address: address.clone(),
            reason: reason.clone(),
        };
        let for_good = Departure::RedirectedForGood { by, address, reason };
        let sid = Sid::from_number(0);
        for (inf, departure, expected) in [
            ("NIx", &once, "IQUI AAAB RDadc://b MSmoved\n"),
            ("NIx", &for_good, "IQUI AAAB RDadc://b MSmoved\n"),
            ("RP3", &once, "IQUI AAAB RDadcs://a RXadc://b MSmoved\n"),
            ("RP3", &for_good, "IQUI AAAB RDadcs://a RXadc://b PT1 MSmoved\n"),
        ] {
            assert_eq!(last_words(sid, inf, departure, None, 0), expected);
        }
        assert_eq!(gone(sid, &for_good, None), "IQUI AAAB\n");
    }
}
