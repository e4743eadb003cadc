//! Handles a client's request by opening a session or responding with an ERROR.

use std::cmp::Reverse;
use std::time::Duration;

use replication::{NoRules, RulesInForce};
use tftp_core::packet::{self, ErrorCode, Mode, PROBE_MODE, Request, RequestKind};
use tftp_core::refusal::Refusal;
use tftp_core::state::{SessionId, SessionKey};
use tftp_core::transfer::{End, Input};

use super::{Done, Leader};
use crate::tftp::open::{self, Opened, ReadRequest};
use crate::tftp::session::{Session, of_client};
use crate::tftp::volatile::is_volatile;

/// Maximum number of sessions being opened at once. Further requests are dropped, and their clients retry.
const OPENING_MAX: usize = 1024;

/// When the session limit is reached, a session can be evicted once it has been idle for `idle_max` divided by this
/// value: 15 s by default. Nearly all live clients retransmit within 5 s.
const EVICTION_IDLE_DIVISOR: u32 = 8;
/// Maximum number of sessions evicted at once. Eviction is batched because clients arrive in bursts and each search
/// scans all sessions.
const EVICTED_MAX: usize = 64;
/// The pause after a search of all sessions that found no idle one. A full server would otherwise search for each request.
const EVICTION_PAUSE: Duration = Duration::from_millis(20);

/// A read request whose session is being opened.
pub(super) struct PendingOpen {
    wanted: ReadRequest,
    /// When the opening began.
    since: Duration,
    /// Whether idle sessions have already been evicted for this request.
    has_evicted: bool,
    /// A later, different request from the same client, which supersedes this one.
    then: Option<Request>,
    /// Whether the client is served without the log instead.
    is_abandoned: bool,
}

impl Leader {
    pub(super) fn handle_request(&mut self, key: SessionKey, request: Request) {
        if !open::may_respond(&key) {
            return self.metrics.request("ignored");
        }
        let is_read =
            request.kind == RequestKind::Read && matches!(request.mode, Mode::Octet | Mode::Netascii);
        if is_read
            && self.jobs.len() < OPENING_MAX
            && let Some(written) = self.context.options.files.await_written(&request.path)
        {
            let replica = self.context.replica.clone();
            return self.start_job(async move {
                written.await;
                Done::AwaitedRules(key, request, replica.await_rules().await)
            });
        }
        match self.context.replica.rules() {
            Ok(rules) => self.serve_request(key, request, &rules),
            Err(NoRules::Pending) if self.jobs.len() < OPENING_MAX => {
                let replica = self.context.replica.clone();
                self.start_job(async move { Done::AwaitedRules(key, request, replica.await_rules().await) });
            }
            // An ERROR would end the client's boot, whereas its retry reaches the next leader.
            Err(_) => self.metrics.request("ignored"),
        }
    }

    pub(super) fn serve_request(&mut self, key: SessionKey, request: Request, rules: &RulesInForce) {
        if matches!(&request.mode, Mode::Unknown(mode) if mode == PROBE_MODE) {
            return self.send_error(key, ErrorCode::IllegalOperation, packet::PROBE_RESPONSE);
        }
        if request.kind == RequestKind::Write {
            if let Err(refusal) = self.handle_write(key, &request, rules) {
                self.refuse(key, &request.path, &refusal);
            }
            return;
        }
        if self.context.replica.are_commits_slow() && self.can_bypass_log(key, &request) {
            if let Some(opening) = self.opening.get_mut(&key) {
                (opening.is_abandoned, opening.then) = (true, None);
            }
            return self.bypass_log(key, &request, rules);
        }
        if let Some(opening) = self.opening.get_mut(&key) {
            opening.then = (opening.is_abandoned || opening.wanted.request != request).then_some(request);
            return;
        }
        let wanted = match open::check(&self.context, key, &request, rules) {
            Ok(wanted) => wanted,
            Err(refusal) => return self.refuse(key, &request.path, &refusal),
        };
        let now = self.now();
        if let Some(session) = self.sessions.get_mut(&key)
            && session.acked().is_none()
            && wanted.repeats(&self.context, &session.fixed)
        {
            // The client retransmitted its request, because our first response was lost or delayed.
            session.wake(now);
            session.transfer.handle(Input::RepeatedRequest, now);
            return self.drain_outputs(key);
        }
        if self.opening.len() < OPENING_MAX {
            self.open(wanted, Vec::new());
        }
    }

    /// A new download that the log cannot take is served without it. It then uses its own port, which cannot work behind NAT.
    fn can_bypass_log(&self, key: SessionKey, request: &Request) -> bool {
        !crate::boot::is_confirmation(&request.path)
            && self.context.options.address_moves.is_none()
            && !self.sessions.contains_key(&key)
    }

    fn bypass_log(&mut self, key: SessionKey, request: &Request, rules: &RulesInForce) {
        if let Err(refusal) = self.read_only.start(key, request, rules) {
            self.refuse(key, &request.path, &refusal);
        }
    }

    /// Starts opening a session in the background. The `evicted` sessions are closed in the log first.
    fn open(&mut self, wanted: ReadRequest, mut evicted: Vec<SessionId>) {
        let opening = PendingOpen {
            wanted: wanted.clone(),
            since: self.now(),
            has_evicted: !evicted.is_empty(),
            then: None,
            is_abandoned: false,
        };
        let (context, term, key) = (self.context.clone(), self.term, wanted.key);
        let full = self.check_limits(key);
        self.opening.insert(key, opening);
        for id in evicted.extract_if(.., |id| is_volatile(*id) || full.is_some()) {
            self.close(id);
        }
        if let Some(full) = full {
            return self.finish_opening(key, full);
        }
        self.awaits_quorum = true;
        self.start_job(async move { Done::Opened(key, open::open(&context, term, wanted, evicted).await) });
    }

    /// Returns [`Opened::Full`] if a session for `key` would exceed a limit. The log counts only its own sessions.
    fn check_limits(&self, key: SessionKey) -> Option<Opened> {
        let settings = self.context.settings();
        let reaches = |count: usize, limit: u32| count as u64 >= u64::from(limit);
        let others = self.sessions.len() + self.opening.len() - usize::from(self.sessions.contains_key(&key));
        if reaches(others, settings.declared.limits.sessions_max) {
            return Some(Opened::full(false));
        }
        let running = of_client(&self.sessions, key).map(|(other, _)| other);
        let opening = of_client(&self.opening, key).map(|(other, _)| other);
        let own = running.chain(opening).filter(|other| **other != key);
        let limit = settings.declared.limits.sessions_per_client_max;
        (reaches(others, limit) && reaches(own.count(), limit)).then(|| Opened::full(true))
    }

    /// Evicts the longest-idle sessions to make room; nearly all such clients have been switched off. Returns the
    /// session IDs, which the caller must still close.
    fn evict_idle(&mut self, key: SessionKey, is_of_client: bool) -> Vec<SessionId> {
        let now = self.now();
        let silence = |(other, session): (&SessionKey, &Session)| (session.silent_for(now), *other);
        let idle = match is_of_client {
            true => of_client(&self.sessions, key).map(silence).collect(),
            false if now < self.evict_at => return Vec::new(),
            false => self.sessions.iter().map(silence).collect(),
        };
        let idle_min = self.context.settings().patience().idle_max / EVICTION_IDLE_DIVISOR;
        let evicted = longest_idle(idle, idle_min);
        if evicted.is_empty() && !is_of_client {
            self.evict_at = now + EVICTION_PAUSE;
        }
        let forget = |other| self.forget(other, End::Idle);
        evicted.into_iter().filter_map(forget).collect()
    }

    pub(super) fn finish_opening(&mut self, key: SessionKey, opened: Opened) {
        let Some(opening) = self.opening.remove(&key) else {
            return;
        };
        let request = &opening.wanted.request;
        if opening.then.is_some() || opening.is_abandoned {
            // The client has sent a second, different request meanwhile. Do not respond to the first one, because the
            // client would take that as the response to the second.
            if let Opened::Session { id, .. } = opened {
                self.close(id);
            }
            if let Some(then) = opening.then {
                self.handle_request(key, then);
            }
            return;
        }
        let now = self.now();
        match opened {
            Opened::Session { id, fixed, inline } => {
                let mut session = Session::open(id, fixed, self.context.settings().patience(), now);
                session.inline = inline;
                session.report_start(&self.metrics, &request.path);
                self.metrics.opened_after((now - opening.since).as_secs_f64());
                self.enter(session);
                self.drain_outputs(key);
            }
            Opened::Full { refusal, .. } if opening.has_evicted => self.refuse(key, &request.path, &refusal),
            Opened::Full { of_client, refusal } => match self.evict_idle(key, of_client) {
                evicted if evicted.is_empty() => self.refuse(key, &request.path, &refusal),
                evicted => self.open(opening.wanted, evicted),
            },
            Opened::LogFull => match self.context.replica.rules() {
                Ok(rules) if self.can_bypass_log(key, request) => self.bypass_log(key, request, &rules),
                _ => {
                    let message = "the server's disk is full: free some space there";
                    let refusal = Refusal::new(ErrorCode::DiskFull, message, "disk_full");
                    self.refuse(key, &request.path, &refusal);
                }
            },
            Opened::Refused(refusal) => self.refuse(key, &request.path, &refusal),
            Opened::Nothing => self.metrics.request("unknown"),
        }
    }

    /// Responds to a request for `file` with an ERROR, and logs it.
    pub(super) fn refuse(&self, key: SessionKey, file: &str, refusal: &Refusal) {
        let error = self.context.refuse(key, file, refusal);
        self.egress.send(key, &error, error.len());
    }

    pub(super) fn send_error(&self, key: SessionKey, code: ErrorCode, message: &str) {
        let bytes = packet::encode_error(code, message);
        self.egress.send(key, &bytes, bytes.len());
    }
}

/// Selects the sessions that have been idle for longer than `idle_min`, longest first.
fn longest_idle(mut idle: Vec<(Duration, SessionKey)>, idle_min: Duration) -> Vec<SessionKey> {
    idle.retain(|(silent_for, _)| *silent_for > idle_min);
    idle.sort_unstable_by_key(|(silent_for, _)| Reverse(*silent_for));
    idle.truncate(EVICTED_MAX);
    idle.into_iter().map(|(_, key)| key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idle_clients_are_evicted_and_the_longest_idle_first() {
        let key = |port: u16| SessionKey::new(([192, 0, 2, 1], port).into(), ([192, 0, 2, 9], 69).into());
        let seconds = Duration::from_secs;
        let idle = vec![
            (seconds(1), key(1)),
            (seconds(20), key(2)),
            (seconds(90), key(3)),
            (seconds(15), key(4)),
        ];
        assert_eq!(longest_idle(idle, seconds(15)), [key(3), key(2)]);
        let many = (0..999).map(|port| (seconds(99), key(port))).collect();
        assert_eq!(longest_idle(many, seconds(15)).len(), EVICTED_MAX);
    }
}
