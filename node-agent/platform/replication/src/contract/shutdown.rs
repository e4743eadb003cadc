//! Graceful shutdown.

use tokio_util::sync::CancellationToken;

/// A shutdown signal. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// Creates a signal that has not been triggered.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Signals all holders of a clone to stop.
    pub fn request(&self) {
        self.0.cancel();
    }

    /// Resolves once shutdown has been requested.
    pub async fn requested(&self) {
        self.0.cancelled().await;
    }

    /// Whether shutdown has been requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.0.is_cancelled()
    }
}

/// The exit status of a member that has failed, and whose log says why: `EX_SOFTWARE` of sysexits.h.
pub const EXIT_FAILED: u8 = 70;
