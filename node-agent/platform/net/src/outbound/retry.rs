//! Which failures are retried, how often, and after which pauses.

use std::time::Duration;

use hyper::StatusCode;

/// Why one attempt failed. `?` converts any other error into a permanent failure.
#[derive(Debug)]
pub enum Failure {
    /// The same request may succeed later.
    Transient(anyhow::Error),
    /// A retry would fail in the same way.
    Permanent(anyhow::Error),
}

impl Failure {
    /// Classifies `error` as transient or permanent.
    pub fn new(is_transient: bool, error: anyhow::Error) -> Self {
        match is_transient {
            true => Self::Transient(error),
            false => Self::Permanent(error),
        }
    }

    /// The underlying error.
    pub fn into_error(self) -> anyhow::Error {
        let (Self::Transient(error) | Self::Permanent(error)) = self;
        error
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Permanent(error)
    }
}

/// Whether a status says that the server is busy or broken for now (RFC 9110 §15.5.9, §15.6; RFC 6585 §4).
pub fn is_transient(status: StatusCode) -> bool {
    match status {
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => false,
        status => status.is_server_error(),
    }
}

/// Exponential backoff with jitter, for one request.
#[derive(Debug, Clone)]
pub struct Backoff {
    first_pause: Duration,
    attempts: u32,
    attempts_max: u32,
}

impl Backoff {
    pub(crate) const fn new(first_pause: Duration, has_succeeded: bool) -> Self {
        Self {
            first_pause,
            attempts: 0,
            attempts_max: if has_succeeded {
                ATTEMPTS_MAX
            } else {
                FIRST_ATTEMPTS_MAX
            },
        }
    }

    /// Sleeps until the next attempt is due.
    ///
    /// # Errors
    /// Returns the error of `failure` if it is permanent, or if no attempt is left.
    pub async fn after(&mut self, failure: Failure) -> anyhow::Result<()> {
        self.attempts += 1;
        let error = match failure {
            Failure::Permanent(error) => return Err(error),
            Failure::Transient(error) => error,
        };
        if self.attempts >= self.attempts_max {
            return Err(error.context(format!("{} attempts failed", self.attempts)));
        }
        let pause = base::backoff(self.first_pause, PAUSE_MAX, self.attempts - 1)
            .mul_f64(rand::random_range(0.5..=1.0));
        tracing::info!(
            error = format!("{error:#}"),
            ?pause,
            "an outgoing HTTP request failed; retrying"
        );
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// Maximum attempts before a client's first success. The delays add up to 4 to 8 s, so a wrong address is reported
/// soon.
const FIRST_ATTEMPTS_MAX: u32 = 5;

/// Maximum attempts after a client's first success. The delays add up to 1 to 2 minutes, enough for a router or a
/// server to restart.
const ATTEMPTS_MAX: u32 = 10;

const PAUSE_MAX: Duration = Duration::from_secs(30);
