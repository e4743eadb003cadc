//! A client that imitates AirDC++, which Debian does not package: its handshake, its reconnect delays, and the hub
//! behaviour that it does not tolerate. The rules come from its source (airdcpp-core: `AdcHub`, `Client`,
//! `FloodCounter`).

mod view;
mod worker;

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use anyhow::{Context, ensure};
use parking_lot::{Mutex, MutexGuard};

use super::Identity;
use super::line::escape;
use crate::clock::{DEADLINE, eventually};
pub use view::{SharedFile, User, View};
use worker::{AirCommand, Worker};

/// How the client is set up.
#[derive(Debug, Clone)]
pub struct AirOptions {
    /// Its nick.
    pub nick: String,
    /// The hub: `adc://HOST:PORT` or `adcs://HOST:PORT/?kp=SHA256/...`.
    pub url: String,
    /// Whether the client is reachable. An active client gets search results over UDP, a passive one through the hub.
    pub active: bool,
    /// The password of a registered nick.
    pub password: Option<String>,
    /// The files that the client shares.
    pub shares: Vec<SharedFile>,
    /// Factor for AirDC++'s own delays, so that a test need not wait
    /// minutes. Delays that a hub demands stay as they are.
    pub delays: f64,
}

impl AirOptions {
    /// A passive client that shares nothing. It connects again after six to
    /// nine seconds instead of two to three minutes.
    #[must_use]
    pub fn new(nick: &str, url: &str) -> Self {
        Self {
            nick: nick.to_owned(),
            url: url.to_owned(),
            active: false,
            password: None,
            shares: Vec::new(),
            delays: 0.05,
        }
    }
}

/// A running client. Dropping it closes its connection abruptly.
#[derive(Debug)]
pub struct Air {
    options: AirOptions,
    view: Arc<Mutex<View>>,
    orders: Sender<AirCommand>,
    worker: Option<JoinHandle<()>>,
}

impl Air {
    /// Starts the client; it connects at once.
    pub fn start(options: AirOptions) -> anyhow::Result<Self> {
        let identity = Identity::of(&options.nick, 1);
        let view = Arc::new(Mutex::new(View::new(&options, identity)));
        let (orders, taken) = channel();
        let worker = Worker::new(options.clone(), Arc::clone(&view), taken)?;
        let worker = std::thread::Builder::new()
            .name(options.nick.clone())
            .spawn(move || worker.run())
            .context("starting a client")?;
        Ok(Self {
            options,
            view,
            orders,
            worker: Some(worker),
        })
    }

    /// Starts a client and waits until it is logged in.
    pub fn join(nick: &str, url: &str) -> anyhow::Result<Self> {
        let air = Self::start(AirOptions::new(nick, url))?;
        air.logged_in(1)?;
        Ok(air)
    }

    /// Its nick.
    #[must_use]
    pub fn nick(&self) -> &str {
        &self.options.nick
    }

    /// What the client knows of the hub and its users.
    pub fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    /// Waits until `probe` returns a value for the client's view of the hub.
    pub fn until<T>(&self, what: &str, mut probe: impl FnMut(&View) -> Option<T>) -> anyhow::Result<T> {
        let nick = &self.options.nick;
        eventually(&format!("{nick}: {what}"), DEADLINE, || {
            let view = self.view();
            probe(&view).with_context(|| format!("the last lines were {:#?}", view.last_lines()))
        })
    }

    /// Waits until it has logged in `times` times since its start, and is logged in.
    pub fn logged_in(&self, times: usize) -> anyhow::Result<()> {
        self.until("logs in", |view| {
            (view.logins >= times && view.is_normal()).then_some(())
        })
    }

    /// Waits until it sees a user of that nick.
    pub fn sees(&self, nick: &str) -> anyhow::Result<User> {
        self.until(&format!("sees {nick}"), |view| view.user(nick).cloned())
    }

    /// Waits until a received line contains this text.
    pub fn hears(&self, text: &str) -> anyhow::Result<()> {
        let text = escape(text);
        self.until(&format!("hears {text}"), |view| view.heard(&text).then_some(()))
    }

    /// Sends a chat message to all users.
    pub fn say(&self, text: &str) -> anyhow::Result<()> {
        self.order(AirCommand::Say(text.to_owned()))
    }

    /// Sends a private message.
    pub fn tell(&self, nick: &str, text: &str) -> anyhow::Result<()> {
        self.order(AirCommand::Tell {
            nick: nick.to_owned(),
            text: text.to_owned(),
        })
    }

    /// Searches for a word. Like AirDC++, a passive client sends two searches: one for reachable users without NAT
    /// traversal, and one for users with it.
    pub fn search(&self, word: &str) -> anyhow::Result<()> {
        self.order(AirCommand::Search(word.to_owned()))
    }

    /// Sends a line as it is; `{sid}` in it is its own SID.
    pub fn send(&self, line: &str) -> anyhow::Result<()> {
        self.order(AirCommand::Raw(line.to_owned()))
    }

    /// Fails when the hub broke a rule that AirDC++ relies on.
    pub fn was_treated_well(&self) -> anyhow::Result<()> {
        let view = self.view();
        ensure!(
            view.violations.is_empty(),
            "{} was offended: {:#?}; the last lines were {:#?}",
            self.options.nick,
            view.violations,
            view.last_lines()
        );
        Ok(())
    }

    fn order(&self, order: AirCommand) -> anyhow::Result<()> {
        self.orders.send(order).context("the client has ended")
    }
}

impl Drop for Air {
    fn drop(&mut self) {
        self.orders.send(AirCommand::Stop).ok();
        if let Some(worker) = self.worker.take() {
            worker.join().ok();
        }
    }
}
