//! Handles the hub commands that users type in the main chat.

use bytes::Bytes;

use super::super::events::ToWorker;
use super::super::render;
use super::{Client, Hub};
use crate::date::utc;
use crate::message::Sid;
use crate::session::bot::{self, Offers, Request};
use crate::state::{Account, Ban, Class, Event, LinkId, Order, SealedPassword, folded};

/// Maximum number of lines in a list of bans or accounts.
const LIST_LINES_MAX: usize = 100;
const PASSWORD_BYTES_MAX: usize = 256;

impl Hub {
    /// Executes a user's command, or responds to it.
    pub(super) fn command(&mut self, link: LinkId, text: &str) {
        let Some(Client::User { sid }) = self.clients.get(&link) else {
            return;
        };
        let sid = *sid;
        let class = self.replica.local(|state| state.class_now(sid));
        match bot::parse(text) {
            Ok(request) => self.request(sid, class, link, request),
            Err(error) => self.say_to(sid, &error),
        }
    }

    fn put_orders(&mut self, sid: Sid, orders: Vec<Order>) {
        for order in orders {
            self.batcher.put(Event::Order { sid, order });
        }
    }

    fn request(&mut self, sid: Sid, class: Class, link: LinkId, request: Request) {
        let answer = match request {
            Request::Help => bot::help_with(
                class,
                Offers {
                    accounts: self.vault.is_some(),
                    self_registration: self.settings.self_registration,
                },
            ),
            Request::Rules if self.settings.rules.is_empty() => "There are no rules.".to_owned(),
            Request::Rules => self.settings.rules.clone(),
            Request::Motd if self.settings.motd.is_empty() => "There is no message of the day.".to_owned(),
            Request::Motd => self.settings.motd.clone(),
            Request::Topic => {
                let topic = self.replica.local(|state| state.topic().map(ToOwned::to_owned));
                topic.unwrap_or_else(|| "There is no topic.".to_owned())
            }
            Request::History => return self.tell_history(link),
            Request::MyAddress => {
                let address = self
                    .replica
                    .local(|state| state.user(sid).map(|user| user.address));
                address.map_or_else(String::new, |address| address.to_string())
            }
            Request::Bans if class >= Class::Operator => self.replica.local(|state| {
                list(
                    state.bans().map(|(id, ban)| describe_ban(id, ban)),
                    "There are no bans.",
                )
            }),
            Request::Accounts if class >= Class::Owner => self
                .replica
                .local(|state| list(state.accounts().map(describe_account), "There are no accounts.")),
            Request::Bans | Request::Accounts => "You may not do this.".to_owned(),
            Request::Register { password } => match self.register(sid, class, &password) {
                Ok(password) => {
                    self.rights.is_told(sid);
                    self.rights.knows(link, password.clone());
                    let order = Order::Register { password };
                    return self.batcher.put(Event::Order { sid, order });
                }
                Err(error) => error.to_owned(),
            },
            Request::RegisterOther {
                nick,
                class,
                password,
            } => match self.seal_password(&nick, &password) {
                Ok(password) => {
                    if self.is_nick_of(sid, &nick) {
                        self.rights.knows(link, password.clone());
                    }
                    let order = Order::PutAccount {
                        nick,
                        class,
                        password,
                    };
                    return self.batcher.put(Event::Order { sid, order });
                }
                Err(error) => error.to_owned(),
            },
            Request::Unban { nick } => return self.unban(sid, &nick),
            Request::Order(order) => return self.give(sid, class, order),
        };
        self.say_to(sid, &answer);
    }

    /// Lifts all bans that belong to a nick.
    fn unban(&mut self, sid: Sid, nick: &str) {
        let orders = self.replica.local(|state| state.bans_of(nick, &self.limits));
        if orders.is_empty() {
            let text = format!("{nick} is not banned; +bans lists the bans.");
            self.say_to(sid, &text);
        }
        self.put_orders(sid, orders);
    }

    /// Proposes an operator's order, or tells the operator why it is invalid.
    fn give(&mut self, sid: Sid, class: Class, order: Order) {
        let lasts = matches!(order, Order::Ban { for_ms: None, .. });
        let orders = self
            .replica
            .local(|state| state.orders_for(class, order, &self.limits));
        match orders {
            Ok(orders) => {
                self.put_orders(sid, orders);
                if lasts {
                    self.say_to(
                        sid,
                        "You gave no time: this ban lasts until you lift it with +unban.",
                    );
                }
            }
            Err(error) => self.say_to(sid, &error.to_string()),
        }
    }

    fn is_nick_of(&self, sid: Sid, nick: &str) -> bool {
        let nick = folded(nick, &self.limits);
        self.replica
            .local(|state| state.user(sid).is_some_and(|user| user.folded_nick == nick))
    }

    /// Encrypts the password that a user chose for its own nick, if the user may register it.
    fn register(&self, sid: Sid, class: Class, password: &str) -> Result<SealedPassword, &'static str> {
        if class == Class::Guest && !self.settings.self_registration {
            return Err("Ask an owner of this hub to register you.");
        }
        let nick = self
            .replica
            .local(|state| state.user(sid).map(|user| user.nick.to_string()));
        self.seal_password(&nick.unwrap_or_default(), password)
    }

    fn seal_password(&self, nick: &str, password: &str) -> Result<SealedPassword, &'static str> {
        if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
            return Err("A password must have 1 to 256 bytes.");
        }
        let vault = self.vault.as_ref();
        let vault = vault.ok_or("This hub cannot register users: it has no passwordKeyFile.")?;
        Ok(vault.seal(&folded(nick, &self.limits), password, rand::random()))
    }

    fn tell_history(&mut self, link: LinkId) {
        self.replica.local(|state| {
            let newest = state.history().next_back().map(|said| said.number);
            if self.history.0 != newest {
                let lines: String = state.history().map(render::history_line).collect();
                self.history = (newest, Bytes::from(lines));
            }
        });
        self.seal();
        let lines = self.history.1.clone();
        self.order(link, ToWorker::One { link, lines });
    }
}

fn list(lines: impl Iterator<Item = String>, none: &str) -> String {
    let mut all: Vec<String> = lines.take(LIST_LINES_MAX).collect();
    if all.is_empty() {
        all.push(none.to_owned());
    }
    all.join("\n")
}

fn describe_ban(id: u64, ban: &Ban) -> String {
    let Ban {
        target,
        reason,
        by,
        until_unix_ms,
    } = ban;
    let until = until_unix_ms.map_or_else(
        || "for ever".to_owned(),
        |until| format!("until {}", utc(until / 1000)),
    );
    format!("{id}: {target}, {until}, by {by}: {reason}")
}

fn describe_account(account: &Account) -> String {
    format!("{}: {}", account.nick, account.class.name())
}
