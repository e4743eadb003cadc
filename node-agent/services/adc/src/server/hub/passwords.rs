//! Decides whether a client may use a nick, and when it is sent a password challenge.

use std::net::IpAddr;
use std::time::Duration;

use adc_core::message::{Cid, Sid, fields, look_of};
use adc_core::peer::{Guess, PeerRequest};
use adc_core::session::Barred;
use adc_core::state::{BanTarget, Command, LinkId, Order, folded, is_reference};
use tokio::time::Instant;

use super::super::events::ToWorker;
use super::Hub;
use super::throttle::Prompt;

/// The name under which the audit log lists the hub's own orders.
const BY_HUB: &str = "the hub";
/// Duration of the short ban by which the hub records wrong passwords in the audit log. It is long enough for the
/// client to see the ban's reason.
const KEPT_OUT: Duration = Duration::from_secs(10);

impl Hub {
    pub(super) fn look_up(&mut self, link: LinkId, nick: &str, cid: Cid, address: IpAddr) {
        let key = folded(nick, &self.options.limits);
        let sealed = self
            .replica
            .local(|state| state.account(&key).map(|account| account.password.clone()));
        let Some(password) = sealed else {
            let (now, is_exact) = (self.replica.unix_ms(), self.options.limits.exact_nicks);
            let is_withheld = self.replica.local(|state| {
                state.is_banned_in_other_form(now, nick, is_exact)
                    || state.is_banned_in_disguise(now, nick, is_exact)
                    || state.is_stranded(nick, is_exact)
            });
            if self.is_lookalike(nick) {
                let barred = Barred::Lookalike;
                self.order(link, ToWorker::Barred { link, barred });
            } else if is_withheld || is_reference(nick) || self.options.policy.forbids_nick(nick) {
                let barred = Barred::Forbidden;
                self.order(link, ToWorker::Barred { link, barred });
            } else {
                self.order(link, ToWorker::Account { link, account: None });
            }
            return;
        };
        let nick = key;
        let prompt = Prompt {
            guess: Guess { address, cid, nick },
            password,
        };
        match self.logins.throttle.want(Instant::now(), link, prompt) {
            Ok(Some(prompt)) => self.ask_for_password(link, prompt),
            Ok(None) => {}
            Err(wait) => {
                let wait_s = wait.as_secs() + 1;
                let barred = Barred::TooManyGuesses { wait_s };
                self.order(link, ToWorker::Barred { link, barred });
            }
        }
    }

    /// Records a wrong password, which delays the client's next attempts on all members.
    pub(super) fn wrong_password(&mut self, link: LinkId) {
        if let Some(guess) = self.logins.throttle.wrong(Instant::now(), link) {
            self.maintenance.tell_all(&PeerRequest::WrongPassword(guess));
        }
    }

    /// Records which client a registered user logged in with, so that this client is not throttled when others guess
    /// the user's password.
    pub(super) fn note_owner(&mut self, sid: Sid, inf: &str) {
        if fields(inf).any(|field| field.starts_with("CT")) {
            let user = self
                .replica
                .local(|state| state.user(sid).map(|user| (user.folded_nick.clone(), user.cid)));
            if let Some((nick, cid)) = user {
                self.logins.throttle.has_nick(nick, cid);
            }
        }
    }

    /// Sends the challenges whose delay has passed, and reports wrong passwords.
    pub(super) fn tend_passwords(&mut self) {
        let now = Instant::now();
        while let Some((link, prompt)) = self.logins.throttle.due(now) {
            self.ask_for_password(link, prompt);
        }
        if let Some((count, last)) = self.logins.throttle.report(now) {
            self.report_guesses(count, &last);
        }
    }

    fn ask_for_password(&mut self, link: LinkId, prompt: Prompt) {
        let vault = self.vault.as_ref();
        let opened = vault.and_then(|vault| vault.open(&prompt.guess.nick, &prompt.password).ok());
        // If the stored password cannot be decrypted, substitute a random one, so that the login always fails.
        let password = opened.unwrap_or_else(|| {
            tracing::warn!("cannot decrypt a password: is passwordKeyFile the same on every member?");
            random_text()
        });
        self.logins.throttle.asks(link, prompt);
        let account = Some((password, rand::random()));
        self.order(link, ToWorker::Account { link, account });
    }

    /// Whether a guest's nick could be confused with the hub's name, a registered nick or a bot.
    fn is_lookalike(&self, nick: &str) -> bool {
        let look = look_of(nick, self.options.limits.exact_nicks);
        let is_hubs = look_of(nick, false) == look_of(&self.options.settings.hub.name, false);
        look.is_empty()
            || is_hubs
            || self
                .replica
                .local(|state| state.account(&look).is_some() || state.bot(&look).is_some())
    }

    /// Records wrong passwords in the replicated audit log, by briefly banning the client that gave the last one.
    fn report_guesses(&self, count: u32, last: &Guess) {
        let (nick, address) = (&last.nick, last.address);
        tracing::warn!(count, nick, %address, "wrong passwords");
        let command = Command::Order {
            by: BY_HUB.to_owned(),
            order: Order::Ban {
                target: BanTarget::Cid(last.cid),
                for_ms: u64::try_from(KEPT_OUT.as_millis()).ok(),
                reason: format!("{count} wrong passwords, the last one for {nick} from {address}"),
            },
            limits: self.options.limits,
        };
        self.maintenance.report(command);
    }
}

fn random_text() -> String {
    let bytes: [u8; 24] = rand::random();
    data_encoding::BASE32_NOPAD.encode(&bytes)
}
