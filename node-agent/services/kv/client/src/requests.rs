//! Retries and failover: a request is resent until its outcome is known, as far as that is safe.

use std::time::Duration;

use kv_api::http::Call;
use kv_api::{Operation, RetrySafety, Ticket};
use tokio::time::{Instant, sleep, timeout_at};

use crate::response::KvResponse;
use crate::session::InFlightRequest;
use crate::transport::{SendResult, lacks_quorum};
use crate::{CallOptions, Client, Error};

/// Default timeout of a request. It matches the store's default.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Default time that a local write waits for a quorum before the member queues it. It matches the store's default.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(50);
/// How long the client waits for a member's response beyond the request's timeout. This exceeds the 30 s after which a
/// member reports the outcome as `unknown`.
const GRACE: Duration = Duration::from_secs(40);
/// How long to try to resolve the outcome of a request whose member did not respond.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after every member has been tried without success.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Client {
    /// Executes an operation, with the retries that are safe for it.
    pub(crate) async fn perform(
        &self,
        operation: Operation,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        match operation.repeats() {
            RetrySafety::Freely => self.read(&operation, terms).await,
            RetrySafety::ByNumber => self.change(&operation, terms).await,
            RetrySafety::Never => self.once(&operation, terms, Deadlines::new(terms, TIMEOUT)).await,
        }
    }

    /// The offline writes that the member has queued and no quorum has committed yet, as JSON.
    ///
    /// # Errors
    /// If no member responds, or a member rejects the request.
    pub async fn outbox(&self) -> Result<String, Error> {
        let call = Call::new(&Operation::Outbox, &kv_api::RequestOptions::default());
        self.text(&call).await
    }

    /// Posts `json` to a route of etcd's JSON gateway, such as `/v3/kv/range`, and returns the response. Unlike the native
    /// API, it takes keys that are not UTF-8. If a member fails, the next one gets the request again, so a write must be
    /// conditional. There is no timeout.
    ///
    /// # Errors
    /// If no member responds, or a member rejects the request.
    pub async fn etcd(&self, route: &str, json: &str) -> Result<String, Error> {
        let call = Call {
            method: hyper::Method::POST,
            path: route.to_owned(),
            body: json.to_owned().into(),
        };
        self.text(&call).await
    }

    /// Returns the body of the first member's response.
    async fn text(&self, call: &Call) -> Result<String, Error> {
        let mut problem = String::new();
        for _ in 0..self.0.transport.members() {
            let number = self.0.transport.preferred();
            match self.0.transport.text(number, call).await {
                Ok(text) => return Ok(text),
                Err(SendResult::Refused(status, sentence)) => {
                    return Err(Error::Refused { status, sentence });
                }
                Err(SendResult::NotReached(reason) | SendResult::InDoubt(reason)) => problem = reason,
                Err(SendResult::Answer(_) | SendResult::Forgotten(..)) => {}
            }
            self.0.transport.prefer_another(number);
        }
        Err(Error::Unreachable(problem))
    }

    /// Sends an idempotent request, and fails over from member to member until the timeout.
    async fn read(&self, operation: &Operation, terms: CallOptions) -> Result<KvResponse, Error> {
        let wait = Deadlines::new(terms, TIMEOUT);
        let (mut failures, mut refusal) = (0, None);
        loop {
            let sent = self.attempt(operation, &wait.terms(terms), wait.hard).await;
            let reason = match sent {
                SendResult::Answer(answer) if lacks_quorum(&answer) => {
                    refusal = Some(answer);
                    String::new()
                }
                SendResult::Answer(answer) => return Ok(answer),
                // Status 503 means that this member is unavailable, but another one may not be.
                SendResult::Refused(503, reason)
                | SendResult::NotReached(reason)
                | SendResult::InDoubt(reason) => reason,
                SendResult::Refused(status, sentence) => return Err(Error::Refused { status, sentence }),
                SendResult::Forgotten(oldest, sentence) => return Err(Error::Compacted { oldest, sentence }),
            };
            failures += 1;
            if wait.is_over() {
                return refusal.ok_or(Error::Unreachable(reason));
            }
            self.pause(failures).await;
        }
    }

    /// Sends a write, and retries it under the same request ID until its outcome is known.
    async fn change(&self, operation: &Operation, terms: CallOptions) -> Result<KvResponse, Error> {
        let _slot = self
            .0
            .changes
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let wait = Deadlines::new(terms, if terms.is_local { LOCAL_TIMEOUT } else { TIMEOUT });
        let mut refusals = 0;
        loop {
            let number = match self.number(terms, wait).await? {
                RequestIdResult::By(number) => number,
                RequestIdResult::Not => return self.once(operation, terms, wait).await,
                RequestIdResult::TimedOut => return Ok(KvResponse::timed_out()),
            };
            match self.numbered_change(operation, terms, wait, &number).await {
                // That request ID may have been cancelled, so the next member gets a new one.
                Ok(Some(answer)) if lacks_quorum(&answer) && !wait.is_over() => {
                    refusals += 1;
                    self.pause(refusals).await;
                }
                Ok(Some(answer)) => return Ok(answer),
                // The session has expired. This was the first attempt, so nothing was applied: retry in a new session.
                Ok(None) => self.0.session.lost(number.ticket.session),
                Err(Error::Unreachable(_)) if refusals > 0 => return Ok(KvResponse::timed_out()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Retries a write under one request ID until its outcome is known. Returns `None` if the session has expired and
    /// nothing was applied.
    async fn numbered_change(
        &self,
        operation: &Operation,
        terms: CallOptions,
        wait: Deadlines,
        number: &InFlightRequest<'_>,
    ) -> Result<Option<KvResponse>, Error> {
        let (mut was_sent, mut failures, mut last) = (false, 0, None);
        loop {
            let copy = kv_api::RequestOptions {
                request: Some(number.ticket),
                floor: self.0.session.floor(number),
                first: !was_sent,
                ..wait.terms(terms)
            };
            match self.attempt(operation, &copy, wait.hard).await {
                SendResult::Answer(answer) => return Ok(Some(answer)),
                SendResult::NotReached(reason) => last = Some(reason),
                SendResult::InDoubt(_) => was_sent = true,
                SendResult::Refused(410, _) if !was_sent => return Ok(None),
                SendResult::Refused(410, _) => return Ok(Some(KvResponse::unknown(number.ticket))),
                SendResult::Refused(503, _) => {}
                SendResult::Refused(status, sentence) if !was_sent => {
                    return Err(Error::Refused { status, sentence });
                }
                SendResult::Refused(..) | SendResult::Forgotten(..) => {}
            }
            failures += 1;
            if wait.is_over() {
                return match last {
                    _ if was_sent => Ok(Some(self.settle(operation, &copy, number.ticket).await)),
                    Some(reason) => Err(Error::Unreachable(reason)),
                    None => Ok(Some(KvResponse::timed_out())),
                };
            }
            self.pause(failures).await;
        }
    }

    /// Sends a request at most once, to the first reachable member. This is for messages, and for local writes while
    /// there is no session, since opening one needs a quorum.
    async fn once(
        &self,
        operation: &Operation,
        terms: CallOptions,
        wait: Deadlines,
    ) -> Result<KvResponse, Error> {
        let mut failures = 0;
        loop {
            match self.attempt(operation, &wait.terms(terms), wait.hard).await {
                SendResult::Answer(answer) => return Ok(answer),
                SendResult::Forgotten(oldest, sentence) => return Err(Error::Compacted { oldest, sentence }),
                SendResult::InDoubt(reason) => return Err(Error::InDoubt(reason)),
                SendResult::NotReached(reason) | SendResult::Refused(503, reason) => {
                    failures += 1;
                    // Try every member once, even if the timeout has passed.
                    if wait.is_over() && failures >= self.0.transport.members() {
                        return Err(Error::Unreachable(reason));
                    }
                }
                SendResult::Refused(status, sentence) => return Err(Error::Refused { status, sentence }),
            }
            self.pause(failures).await;
        }
    }

    /// Resolves an unknown outcome by sending the request again without any time. The member then cancels it unless it has
    /// been applied. A cancellation by this client would not return the lines that an extraction has consumed.
    async fn settle(
        &self,
        operation: &Operation,
        terms: &kv_api::RequestOptions,
        ticket: Ticket,
    ) -> KvResponse {
        let terms = kv_api::RequestOptions {
            timeout: Some(Duration::ZERO),
            first: false,
            ..*terms
        };
        let (until, mut failures) = (Instant::now() + SETTLE_TIMEOUT, 0);
        while Instant::now() < until {
            match self.attempt(operation, &terms, Some(until)).await {
                SendResult::Answer(answer) => return answer,
                SendResult::NotReached(_) | SendResult::InDoubt(_) | SendResult::Refused(503 | 504, _) => {
                    failures += 1
                }
                SendResult::Refused(..) | SendResult::Forgotten(..) => break,
            }
            self.pause(failures).await;
        }
        KvResponse::unknown(ticket)
    }

    /// Allocates the request ID for a write, and opens a session if there is none.
    async fn number(&self, terms: CallOptions, wait: Deadlines) -> Result<RequestIdResult<'_>, Error> {
        let session = &self.0.session;
        loop {
            if let Some(number) = session.next() {
                return Ok(RequestIdResult::By(number));
            }
            if terms.is_local {
                return Ok(RequestIdResult::Not);
            }
            let _opening = session.opening.lock().await;
            if let Some(number) = session.next() {
                return Ok(RequestIdResult::By(number));
            }
            let opened = self.read(&Operation::OpenSession, terms).await?;
            match opened.session {
                Some(id) => session.opened(id),
                None if wait.is_over() => return Ok(RequestIdResult::TimedOut),
                None => {}
            }
        }
    }

    async fn attempt(
        &self,
        operation: &Operation,
        terms: &kv_api::RequestOptions,
        hard: Option<Instant>,
    ) -> SendResult {
        let call = Call::new(operation, terms);
        let sending = self.0.transport.send(&call);
        match hard {
            None => sending.await,
            Some(hard) => match timeout_at(hard, sending).await {
                Ok(sent) => sent,
                Err(_) => SendResult::InDoubt("the member did not respond".to_owned()),
            },
        }
    }

    /// Sleeps each time that all members have been tried without success.
    pub(crate) async fn pause(&self, failures: usize) {
        if failures.is_multiple_of(self.0.transport.members()) {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// The request ID of a write, or the reason why it has none.
enum RequestIdResult<'a> {
    By(InFlightRequest<'a>),
    /// The write has `consistent=false` and no session is open, so it is sent without a request ID.
    Not,
    /// No quorum opened a session in time. Nothing was applied.
    TimedOut,
}

/// The deadlines of a request.
#[derive(Clone, Copy)]
struct Deadlines {
    /// When the request times out; `None` if it is blocking.
    end: Option<Instant>,
    /// When the client stops waiting for a member that has not responded.
    hard: Option<Instant>,
}

impl Deadlines {
    fn new(terms: CallOptions, default: Duration) -> Self {
        let end = (!terms.is_blocking).then(|| Instant::now() + terms.timeout.unwrap_or(default));
        Self {
            end,
            hard: end.map(|end| end + GRACE),
        }
    }

    fn left(self) -> Option<Duration> {
        self.end.map(|end| end.saturating_duration_since(Instant::now()))
    }

    fn is_over(self) -> bool {
        self.left().is_some_and(|left| left.is_zero())
    }

    /// The options for one attempt, with the remaining time as its timeout.
    fn terms(self, terms: CallOptions) -> kv_api::RequestOptions {
        kv_api::RequestOptions {
            local: terms.is_local,
            blocking: self.end.is_none(),
            // The store's default grows with the delays of a slow group.
            timeout: self.left().filter(|_| terms.timeout.is_some() || terms.is_local),
            ..kv_api::RequestOptions::default()
        }
    }
}
