//! Describes commands for the status page's log view. Descriptions contain no nicks and no chat text, because only the
//! admin token gives access to those.

use replication::EntrySummary;

use super::{Command, Event, Order};

pub(super) fn describe(command: &Command) -> EntrySummary {
    let plain = |what| EntrySummary::of([(what, None::<&str>)]);
    match command {
        Command::Open { .. } => plain("a member starts serving users"),
        Command::Lose { .. } => plain("a member is lost; its users' sessions are kept"),
        Command::Expire => plain("expiry of sessions, bans and mutes"),
        Command::Order {
            order: Order::BotSays { .. },
            ..
        } => plain("message of a bot"),
        Command::Order { .. } => plain("order of an operator"),
        Command::KeepVisits { .. } => plain("retention of the login history"),
        Command::Reseal(_) => plain("passwords encrypted with a new key"),
        Command::AddCertificate(_) => plain("the hub's own certificate"),
        Command::Batch { events, .. } => {
            EntrySummary::of(events.iter().map(|event| (what(event), None::<&str>)))
        }
    }
}

fn what(event: &Event) -> &'static str {
    match event {
        Event::Borrow { .. } => "session ids for new users",
        Event::Claim(_) => "user logs in",
        Event::Update { .. } => "user's description changes",
        Event::Say { .. } => "line of chat",
        Event::Leave { .. } => "user leaves",
        Event::Release { .. } => "user's session is kept for a reconnect",
        Event::Order { .. } => "order of an operator",
        Event::CallBot { .. } => "user calls a bot",
    }
}
