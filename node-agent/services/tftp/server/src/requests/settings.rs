//! The server's options that may change while it runs.

use std::sync::Arc;

use base::Reloadable;
use replication::{Health, Replica};
use tftp_core::state::TftpState;
use tftp_core::transfer::Limits;
use tokio::sync::watch;
use tracing::info;

use crate::files::Files;
use crate::rules::naming::Naming;
use crate::rules::uploads::Uploads;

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

    /// Reloads the current map file and users, and stops idle template workers. Never returns.
    pub async fn maintain_naming(mut self, files: Files, replica: Replica<TftpState>) {
        let health = replica.health();
        loop {
            let naming = self.settings.borrow_and_update().naming.clone();
            // An edge cache's own files may guard too. An invalid change leaves their previous content in force.
            let mut guarding = tokio::task::JoinSet::new();
            for guard in naming.guards() {
                guarding.extend(guard.map_file.iter().map(|file| file.watch(|_| {})));
                guarding.extend(guard.users.iter().map(|file| file.watch(|_| {})));
            }
            tokio::select! {
                Ok(()) = self.settings.changed() => {}
                () = reload("map file", naming.map_file.as_ref(), &health) => {}
                () = reload("users file", naming.users.as_ref(), &health) => {}
                never = naming.guard_templates(&files, &replica) => match never {},
                never = naming.templates.pool.stop_idle_workers() => match never {},
            }
        }
    }
}

/// Reloads `file` whenever it changes, and keeps an alarm raised while it is invalid. Never returns.
async fn reload<T: Send + Sync + 'static>(what: &'static str, file: Option<&Reloadable<T>>, health: &Health) {
    health.well(what);
    let Some(file) = file else {
        return std::future::pending().await;
    };
    let report = |alarm: Option<&str>| match alarm {
        None => {
            info!("reloaded the {what}");
            health.well(what);
        }
        Some(alarm) => health.trouble(what, format!("{alarm}; correct it before this member restarts")),
    };
    file.watch(report).await;
}
