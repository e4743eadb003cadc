//! The server's options that may change while it runs.

use std::sync::Arc;

use tokio::sync::watch;

use super::naming::{self, Naming};
use super::uploads::Uploads;
use crate::transfer::Limits;

/// The limits and rules that take effect without a restart. All limits must be positive.
#[derive(Debug)]
pub struct LiveSettings {
    /// Maximum number of running downloads in the group.
    pub sessions_max: u32,
    /// Maximum number of running downloads per client IP address.
    pub sessions_per_client_max: u32,
    /// When to give up on an unresponsive client.
    pub limits: Limits,
    /// The largest `blksize` that is granted.
    pub block_size_max: u16,
    /// Whether to grant block sizes above the path MTU, which cause IP fragmentation.
    pub fragments: bool,
    /// The largest `windowsize` that is granted.
    pub window_size_max: u16,
    /// The rules that map requested names to files.
    pub naming: Arc<Naming>,
    /// Which files clients may upload.
    pub uploads: Uploads,
    /// Whether the HTTP port serves directory listings.
    pub lists_directories: bool,
    /// Maximum number of concurrent HTTP connections.
    pub http_connections_max: usize,
}

/// How the agent steers a running server.
#[derive(Debug, Clone)]
pub struct Controls {
    /// The settings in force.
    pub settings: watch::Receiver<Arc<LiveSettings>>,
    /// True while this member serves downloads from its own disk, although it has no quorum.
    pub read_only: watch::Receiver<bool>,
}

impl Controls {
    /// The settings in force now.
    #[must_use]
    pub fn settings(&self) -> Arc<LiveSettings> {
        self.settings.borrow().clone()
    }

    /// Reloads the current map file, and stops idle template workers. Never returns.
    pub(super) async fn maintain_naming(mut self) {
        loop {
            let naming = self.settings.borrow_and_update().naming.clone();
            let reload = async {
                match &naming.map_file {
                    Some(map_file) => map_file.watch(naming::log_change).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = self.settings.changed() => {}
                () = reload => {}
                never = naming.templates.stop_idle_workers() => match never {},
            }
        }
    }
}
