//! Handles the hub commands that users type in the main chat.

use std::sync::Arc;

use adc_core::message::Sid;
use adc_core::peer::Setting;
use adc_core::session::bot::{self, List, Offers, Request};
use adc_core::state::{Class, Event, LinkId, Order, SealedPassword, folded};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use super::super::events::ToWorker;
use super::super::peer_client::PeerClient;
use super::super::{orders_for, renaming, render};
use super::{Client, Hub, lists};

const PASSWORD_BYTES_MAX: usize = 256;
/// Maximum number of `+set` commands in flight at one member.
const SETTINGS_MAX: usize = 8;
const NOT_ALLOWED: &str = "You may not do this.";
const NEEDS_TLS: &str = "This hub takes passwords only over TLS, so nothing was done. Connect with adcs://, and choose another \
                         password: this one has crossed the network unencrypted.";

/// Passes `+set` commands to the leader.
pub(super) struct Setter {
    link: Arc<PeerClient>,
    responses: mpsc::Sender<(Sid, String)>,
    tasks: TaskTracker,
}

impl Setter {
    /// Creates the setter, and the channel for the responses to users.
    pub(super) fn new(link: Arc<PeerClient>, tasks: TaskTracker) -> (Self, mpsc::Receiver<(Sid, String)>) {
        let (responses, results) = mpsc::channel(SETTINGS_MAX);
        (
            Self {
                link,
                responses,
                tasks,
            },
            results,
        )
    }

    fn start(&self, sid: Sid, setting: Setting) -> Result<(), &'static str> {
        let place = self.responses.clone().try_reserve_owned();
        let (place, link) = (
            place.map_err(|_| "Too many changes are waiting: try again.")?,
            self.link.clone(),
        );
        self.tasks.spawn(async move {
            place.send((sid, link.set(sid, setting).await));
        });
        Ok(())
    }
}

impl Hub {
    /// Executes a user's command, or responds to it.
    pub(super) fn command(&mut self, link: LinkId, text: &str, (is_tls, is_loopback): (bool, bool)) {
        let Some(Client::User { sid }) = self.clients.get(&link) else {
            return;
        };
        let sid = *sid;
        let class = self.replica.local(|state| state.class_now(sid));
        if self.calls_bot(sid, text) {
            return;
        }
        // Unlike a login, these commands carry the password itself. On loopback, the rule for the next login decides.
        let is_exposed =
            !is_tls && (!is_loopback || self.options.policy.needs_tls(class.max(Class::Registered)));
        match bot::parse(text) {
            Ok(Request::Register { .. } | Request::RegisterOther { .. }) if is_exposed => {
                self.say_to(sid, NEEDS_TLS)
            }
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
            Request::Help => self.help(class),
            Request::Rules if self.options.settings.hub.rules.is_empty() => "There are no rules.".to_owned(),
            Request::Rules => self.options.settings.hub.rules.clone(),
            Request::Motd if self.options.settings.hub.motd.is_empty() => {
                "There is no message of the day.".to_owned()
            }
            Request::Motd => self.options.settings.hub.motd.clone(),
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
            Request::Bans => self.find(class, List::Bans, ""),
            Request::Accounts => self.find(class, List::Accounts, ""),
            Request::Find(list, text) => self.find(class, list, &text),
            Request::Set { .. } | Request::Rename { .. } if class < Class::Owner => NOT_ALLOWED.to_owned(),
            Request::Rename { nick, new_nick } => return self.rename(sid, class, (nick, new_nick)),
            Request::Set { option, value } => match self.setter.start(sid, Setting { option, value }) {
                Ok(()) => return,
                Err(error) => error.to_owned(),
            },
            Request::Register { .. } if self.replica.local(|state| state.has_outdated_login(sid)) => {
                "your account has changed since your login: log in again first".to_owned()
            }
            Request::Register { password } => match self.register(sid, class, &password) {
                Ok(password) => {
                    self.logins.rights.is_told(sid);
                    self.logins.rights.knows(link, password.clone());
                    let order = Order::Register { password };
                    return self.batcher.put(Event::Order { sid, order });
                }
                Err(error) => error,
            },
            Request::RegisterOther {
                nick,
                class: granted,
                password,
            } => match self.seal_password(&nick, &password) {
                Ok(password) => {
                    if self.is_nick_of(sid, &nick) {
                        self.logins.rights.knows(link, password.clone());
                    }
                    let order = Order::PutAccount {
                        nick,
                        class: granted,
                        password,
                    };
                    return self.give(sid, class, order);
                }
                Err(error) => error.to_owned(),
            },
            Request::Unban { nick } => return self.unban(sid, &nick),
            Request::Order(order) => return self.give(sid, class, order),
        };
        self.say_to(sid, &answer);
    }

    fn help(&self, class: Class) -> String {
        let offers = Offers {
            accounts: self.vault.is_some(),
            self_registration: self.options.settings.admission.self_registration,
        };
        bot::help_with(class, offers) + &self.bot_help()
    }

    fn rename(&mut self, sid: Sid, class: Class, nicks: (String, String)) {
        match renaming(&self.replica, self.vault.as_deref(), nicks, &self.options.limits) {
            Ok(order) => self.give(sid, class, order),
            Err(error) => self.say_to(sid, &error.to_string()),
        }
    }

    fn find(&self, class: Class, list: List, text: &str) -> String {
        let needed = if list == List::Accounts {
            Class::Owner
        } else {
            Class::Operator
        };
        if class < needed {
            return NOT_ALLOWED.to_owned();
        }
        self.replica
            .local(|state| lists::find(state, list, text, &self.options.limits))
    }

    /// Lifts all bans that belong to a nick.
    fn unban(&mut self, sid: Sid, nick: &str) {
        let orders = self
            .replica
            .local(|state| state.bans_of(nick, &self.options.limits));
        if orders.is_empty() {
            let text = format!("{nick} is not banned; +bans lists the bans.");
            self.say_to(sid, &text);
        }
        self.put_orders(sid, orders);
    }

    /// Proposes an operator's order, or tells the operator why it is invalid.
    fn give(&mut self, sid: Sid, class: Class, order: Order) {
        let lasts = matches!(order, Order::Ban { for_ms: None, .. });
        let doubt = self
            .replica
            .local(|state| state.doubt_about(&order, &self.options.limits));
        match orders_for(&self.replica, class, order, &self.options.limits) {
            Ok(orders) => {
                self.put_orders(sid, orders);
                if let Some(doubt) = doubt {
                    self.say_to(sid, &format!("Note: {doubt}."));
                }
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
        let nick = folded(nick, &self.options.limits);
        self.replica
            .local(|state| state.user(sid).is_some_and(|user| user.folded_nick == nick))
    }

    /// Encrypts the password that a user chose for its own nick, if the user may register it.
    fn register(&self, sid: Sid, class: Class, password: &str) -> Result<SealedPassword, String> {
        if class == Class::Guest && !self.options.settings.admission.self_registration {
            return Err("Ask an owner of this hub to register you.".to_owned());
        }
        let nick = self.replica.local(|state| {
            let nick = state
                .user(sid)
                .map(|user| user.nick.to_string())
                .unwrap_or_default();
            state
                .check_not_filed(&folded(&nick, &self.options.limits))
                .map(|()| nick)
        });
        Ok(self.seal_password(&nick.map_err(|error| error.to_string())?, password)?)
    }

    fn seal_password(&self, nick: &str, password: &str) -> Result<SealedPassword, &'static str> {
        if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
            return Err("A password must have 1 to 256 bytes.");
        }
        let vault = self.vault.as_ref();
        let vault = vault.ok_or("This hub cannot register users: it has no passwordKeyFile.")?;
        if vault.keys().is_locked {
            return Err("This hub cannot store passwords at the moment.");
        }
        Ok(vault.seal(&folded(nick, &self.options.limits), password, rand::random()))
    }

    fn tell_history(&mut self, link: LinkId) {
        self.replica.local(|state| {
            let newest = state.history().next_back().map(|said| said.number);
            if self.chat.history.0 != newest {
                let lines: String = state.history().map(render::history_line).collect();
                self.chat.history = (newest, Bytes::from(lines));
            }
        });
        self.seal();
        let lines = self.chat.history.1.clone();
        self.order(link, ToWorker::One { link, lines });
    }
}
