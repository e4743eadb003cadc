//! In `quorate-agent status`: what each group began from, and the recoverable period and the lag of its continuous backup.

use std::collections::BTreeMap;

use admin_client::AdminClient;
use backup::RecoveryTarget::Time;
use operator_api::verdict::{ContinuousStatus, GroupOrigin};
use operator_api::{MemberStatus, ServiceKind};

/// Each group's part of `status --json`.
#[derive(Debug, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Backups {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    continuous_backup: BTreeMap<ServiceKind, ContinuousStatus>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    origins: BTreeMap<ServiceKind, GroupOrigin>,
}

/// Asks each group's leader, or else another member. `entry` is asked instead if given, because it may be a port forward.
pub(super) async fn of_groups(rows: &[MemberStatus], entry: Option<String>) -> Backups {
    let mut backups = Backups::default();
    for service in ServiceKind::known() {
        let running = rows
            .iter()
            .filter(|row| row.service == service && row.pid.is_some());
        if let Some(row) = running.max_by_key(|row| row.leads()) {
            let client = AdminClient::new(entry.as_ref().unwrap_or(&row.admin_address).clone(), None);
            let (status, origin) = tokio::join!(client.continuous_backup(), client.origin());
            backups
                .continuous_backup
                .extend(status.ok().flatten().map(|status| (service, status)));
            backups
                .origins
                .extend(origin.ok().flatten().map(|origin| (service, origin)));
        }
    }
    backups
}

pub(super) fn render(backups: &Backups) -> String {
    let origins = backups.origins.iter();
    let origins = origins
        .map(|(service, origin)| format!("the {service} group {}\n", base::printable(&origin.to_string())));
    let lines = backups.continuous_backup.iter().map(|(service, status)| {
        let period = match status.from_unix_ms {
            Some(from) => format!(
                "recoverable from {} to {}",
                Time(from),
                Time(status.until_unix_ms)
            ),
            None => "no recoverable period is known yet".to_owned(),
        };
        format!(
            "continuous backup of {service}: {period}; lag {} s\n",
            status.lag_seconds
        )
    });
    origins.chain(lines).collect()
}
