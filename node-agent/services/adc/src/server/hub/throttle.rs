//! Throttles password guessing: each wrong password delays the next attempts from the same source.
//!
//! An attacker cannot lock a user out. Attempts for the nick from other sources are delayed only briefly. The client
//! that last used the nick is delayed only by its own errors, even if it shares an IP address with the attacker.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use adc_core::message::Cid;
use adc_core::peer::Guess;
use adc_core::state::{LinkId, SealedPassword};
use tokio::time::Instant;

/// Number of wrong passwords that cause no delay, since users mistype.
const FREE: u32 = 3;
/// The first and the longest delay. Each further wrong password doubles the delay.
const WAIT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// Longest delay caused by wrong passwords for the same nick from other sources.
const WAIT_FOR_NICK_MAX: Duration = Duration::from_secs(3);
/// A client that would have to wait longer than this is disconnected, and told when to retry.
const HELD_MAX: Duration = Duration::from_secs(8);
/// The error count is reset after this long without a wrong password.
const FORGIVEN_AFTER: Duration = Duration::from_secs(15 * 60);
/// Maximum number of concurrent password challenges for one nick and source.
const ASKED_MAX: usize = 4;
/// Maximum number of entries in each table: attempt sources, nicks and nick owners. A full table of sources or nicks
/// evicts its least recently active entry. A full table of owners evicts the alphabetically first nick.
const TRACKED_MAX: usize = 10_000;
/// The audit log has only 1,000 entries, meant for operators' actions. So wrong passwords get at most one entry a
/// minute, and only if there are three or more.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const REPORT_MIN: u32 = 3;

/// The source of login attempts. Wrong passwords are counted per source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AttemptSource {
    /// The client that last used the nick.
    Client(Cid),
    /// All other clients behind an address. IPv6 addresses count by their first 64 bits, since a household
    /// has 2^64 addresses.
    Address(IpAddr),
}

/// A password challenge for a registered nick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Prompt {
    /// The failed attempt to record if the password turns out to be wrong.
    pub(super) guess: Guess,
    pub(super) password: SealedPassword,
}

/// Recent wrong passwords, and pending password challenges.
#[derive(Debug, Default)]
pub(super) struct LoginThrottle {
    /// Clients that were sent a challenge and have not responded.
    asked: BTreeMap<LinkId, Prompt>,
    /// Throttled clients, by the time at which they are sent their challenge.
    held: BTreeMap<(Instant, LinkId), Prompt>,
    places: BTreeMap<AttemptSource, Errors>,
    nicks: BTreeMap<String, Errors>,
    /// The client that last used each registered nick.
    owners: BTreeMap<String, Cid>,
    unreported: u32,
    reported: Option<Instant>,
    last: Option<Guess>,
}

#[derive(Debug, Clone, Copy)]
struct Errors {
    count: u32,
    last: Instant,
    /// When the next try may be made.
    free_at: Instant,
}

impl Errors {
    /// How long each further try waits.
    fn wait(&self, now: Instant) -> Duration {
        if self.count < FREE || now.saturating_duration_since(self.last) >= FORGIVEN_AFTER {
            return Duration::ZERO;
        }
        let (first, most) = WAIT;
        let doubled = 1_u32.checked_shl(self.count - FREE).unwrap_or(u32::MAX);
        first.saturating_mul(doubled).min(most)
    }
}

impl LoginThrottle {
    /// Remembers the client with which a registered user came in.
    pub(super) fn has_nick(&mut self, nick: String, cid: Cid) {
        if self.owners.len() >= TRACKED_MAX {
            self.owners.pop_first();
        }
        self.owners.insert(nick, cid);
    }

    /// Handles a login attempt for a registered nick. Returns the prompt if the challenge may be sent at once.
    /// Otherwise [`LoginThrottle::due`] returns it later.
    ///
    /// # Errors
    /// The time after which the client may retry, if the delay is too long to wait on this connection.
    pub(super) fn want(
        &mut self,
        now: Instant,
        link: LinkId,
        prompt: Prompt,
    ) -> Result<Option<Prompt>, Duration> {
        let Guess { nick, .. } = &prompt.guess;
        let place = self.source_of(&prompt.guess);
        let is_same = |other: &&Prompt| other.guess.nick == *nick && self.source_of(&other.guess) == place;
        if self.asked.values().filter(is_same).count() >= ASKED_MAX {
            return Err(HELD_MAX);
        }
        let mut wait = Duration::ZERO;
        if let Some(errors) = self.places.get_mut(&place) {
            let each = errors.wait(now);
            wait = errors.free_at.saturating_duration_since(now);
            if each.is_zero() {
                wait = Duration::ZERO;
            } else if wait > HELD_MAX {
                return Err(wait);
            } else {
                errors.free_at = now + wait + each;
            }
        }
        if let (AttemptSource::Address(_), Some(errors)) = (place, self.nicks.get(nick)) {
            wait = wait.max(errors.wait(now).min(WAIT_FOR_NICK_MAX));
        }
        if wait.is_zero() {
            return Ok(Some(prompt));
        }
        self.held.insert((now + wait, link), prompt);
        Ok(None)
    }

    /// The next client that has waited long enough.
    pub(super) fn due(&mut self, now: Instant) -> Option<(LinkId, Prompt)> {
        let first = self.held.first_entry().filter(|first| first.key().0 <= now)?;
        let ((_, link), prompt) = first.remove_entry();
        Some((link, prompt))
    }

    /// Remembers that a client is asked for the password.
    pub(super) fn asks(&mut self, link: LinkId, prompt: Prompt) {
        self.asked.insert(link, prompt);
    }

    /// Forgets a client that gave the password, or is gone. Returns its prompt if it had been asked.
    pub(super) fn ends(&mut self, link: LinkId) -> Option<Prompt> {
        self.held.retain(|(_, held), _| *held != link);
        self.asked.remove(&link)
    }

    /// Counts a wrong password given at this member. Returns the notification for the other members.
    pub(super) fn wrong(&mut self, now: Instant, link: LinkId) -> Option<Guess> {
        let guess = self.asked.remove(&link)?.guess;
        self.count(now, &guess);
        self.unreported += 1;
        self.last = Some(guess.clone());
        Some(guess)
    }

    /// Counts a wrong password that was given here or at another member.
    pub(super) fn count(&mut self, now: Instant, guess: &Guess) {
        let place = self.source_of(guess);
        count(&mut self.places, place, now);
        count(&mut self.nicks, guess.nick.clone(), now);
    }

    /// If an audit log entry is due, returns the number of wrong passwords since the previous entry, and the latest
    /// failed attempt.
    pub(super) fn report(&mut self, now: Instant) -> Option<(u32, Guess)> {
        let is_time = self
            .reported
            .is_none_or(|reported| now - reported >= REPORT_EVERY);
        if self.unreported < REPORT_MIN || !is_time {
            return None;
        }
        self.reported = Some(now);
        Some((std::mem::take(&mut self.unreported), self.last.take()?))
    }

    fn source_of(&self, guess: &Guess) -> AttemptSource {
        if self.owners.get(&guess.nick) == Some(&guess.cid) {
            return AttemptSource::Client(guess.cid);
        }
        AttemptSource::Address(match guess.address {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        })
    }
}

/// Counts a wrong password for one source or one nick.
fn count<K: Ord + Clone>(errors: &mut BTreeMap<K, Errors>, key: K, now: Instant) {
    if errors.len() >= TRACKED_MAX && !errors.contains_key(&key) {
        let quietest = errors.iter().min_by_key(|(_, errors)| errors.last);
        if let Some(quietest) = quietest.map(|(key, _)| key.clone()) {
            errors.remove(&quietest);
        }
    }
    let fresh = Errors {
        count: 0,
        last: now,
        free_at: now,
    };
    let known = errors.entry(key).or_insert(fresh);
    if now.saturating_duration_since(known.last) >= FORGIVEN_AFTER {
        *known = fresh;
    }
    known.count += 1;
    known.last = now;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prompt(address: &str, client: u8) -> Prompt {
        Prompt {
            guess: Guess {
                address: address.parse().unwrap(),
                cid: Cid([client; 24]),
                nick: "owner".to_owned(),
            },
            password: SealedPassword(Vec::new()),
        }
    }

    /// Sends wrong passwords as fast as the hub allows. Returns how many were checked.
    fn guess(
        throttle: &mut LoginThrottle,
        mut now: Instant,
        lasts: Duration,
        address: &str,
        client: u8,
    ) -> u32 {
        let end = now + lasts;
        let mut heard = 0;
        for link in 0.. {
            let asked = match throttle.want(now, link, prompt(address, client)) {
                Err(wait) => {
                    now += wait;
                    None
                }
                Ok(Some(prompt)) => Some(prompt),
                Ok(None) => {
                    now = throttle.held.first_key_value().unwrap().0.0;
                    throttle.due(now).map(|(_, prompt)| prompt)
                }
            };
            if now >= end {
                break;
            }
            if let Some(asked) = asked {
                throttle.asks(link, asked);
                throttle.wrong(now, link);
                heard += 1;
            }
        }
        heard
    }

    #[test]
    fn guessing_gets_slower_and_its_victim_comes_in() {
        let mut throttle = LoginThrottle::default();
        let now = Instant::now();
        throttle.has_nick("owner".to_owned(), Cid([1; 24]));
        let heard = guess(&mut throttle, now, Duration::from_secs(3600), "192.0.2.7", 9);
        assert!((30..100).contains(&heard), "{heard}");
        let now = now + Duration::from_secs(3600);
        // The owner's own client does not wait, not even behind the same address.
        let own = prompt("192.0.2.7", 1);
        assert_eq!(throttle.want(now, 1, own.clone()), Ok(Some(own)));
        // With a new client from elsewhere it waits a moment.
        assert_eq!(throttle.want(now, 2, prompt("198.51.100.1", 2)), Ok(None));
        assert!(throttle.due(now + WAIT_FOR_NICK_MAX).is_some());
        // Knowing the owner's CID does not help an attacker.
        let heard = guess(&mut throttle, now, Duration::from_secs(3600), "192.0.2.7", 1);
        assert!(heard < 100, "{heard}");
        // The error count is reset later.
        let later = now + Duration::from_secs(3600) + FORGIVEN_AFTER;
        assert!(throttle.want(later, 3, prompt("192.0.2.7", 9)).unwrap().is_some());
    }

    #[test]
    fn guesses_at_once_are_no_way_around() {
        let mut throttle = LoginThrottle::default();
        let now = Instant::now();
        for link in 0..100 {
            if let Ok(Some(prompt)) = throttle.want(now, link, prompt("192.0.2.7", 9)) {
                throttle.asks(link, prompt);
            }
            // A household has many addresses.
            if let Ok(Some(prompt)) = throttle.want(now, link + 100, prompt(&format!("2001:db8::{link}"), 9))
            {
                throttle.asks(link + 100, prompt);
            }
        }
        assert_eq!(throttle.asked.len(), 2 * ASKED_MAX);
    }

    #[test]
    fn reports_are_few_and_memory_is_bounded() {
        let mut throttle = LoginThrottle::default();
        let now = Instant::now();
        let mut reports = Vec::new();
        for number in 0..10_050_u32 {
            let [_, _, high, low] = number.to_be_bytes();
            let now = now + Duration::from_millis(12) * number;
            throttle.asks(1, prompt(&format!("10.0.{high}.{low}"), 9));
            throttle.wrong(now, 1);
            reports.extend(throttle.report(now).map(|(count, _)| count));
        }
        assert_eq!(reports, [3, 5000, 5000]);
        assert_eq!(throttle.places.len(), TRACKED_MAX);
    }
}
