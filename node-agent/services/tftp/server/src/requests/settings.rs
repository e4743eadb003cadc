//! The server's options that may change while it runs.

use std::sync::Arc;
use std::time::Duration;

use base::Reloadable;
use operator_api::config::TftpSettings;
use replication::{Health, Replica};
use tftp_core::state::TftpState;
use tftp_core::transfer::Limits;
use tokio::sync::watch;
use tracing::info;

use crate::files::Files;
use crate::rules::naming::Naming;
use crate::rules::uploads::Uploads;

/// The options in force, and the rules that are compiled from them.
#[derive(Debug)]
pub struct LiveSettings {
    /// The options as they are declared.
    pub declared: TftpSettings,
    /// The rules that map requested names to files.
    pub naming: Arc<Naming>,
    /// Which files clients may upload.
    pub uploads: Uploads,
}

impl LiveSettings {
    /// When a transfer gives up on an unresponsive client.
    pub(crate) fn patience(&self) -> Limits {
        let limits = &self.declared.limits;
        Limits {
            retransmissions_max: limits.retransmissions_max,
            idle_max: Duration::from_secs(limits.idle_seconds_max.into()),
        }
    }

    /// Maximum number of concurrent HTTP connections.
    pub(crate) fn http_connections_max(&self) -> usize {
        let http = self.declared.http.as_ref();
        http.map_or(0, |http| http.limits.connections_max as usize)
    }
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
