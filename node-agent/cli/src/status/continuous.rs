//! The recoverable period and the lag of continuous backup in `quorate-agent status`.

use std::collections::BTreeMap;

use admin_client::AdminClient;
use backup::RecoveryTarget::Time;
use operator_api::verdict::ContinuousStatus;
use operator_api::{MemberStatus, ServiceKind};

/// Asks each group's leader, or else another member. `entry` is asked instead if given, because it may be a port forward.
pub(super) async fn of_groups(
    rows: &[MemberStatus],
    entry: Option<String>,
) -> BTreeMap<ServiceKind, ContinuousStatus> {
    let mut statuses = BTreeMap::new();
    for service in ServiceKind::ALL {
        let running = rows
            .iter()
            .filter(|row| row.service == service && row.pid.is_some());
        if let Some(row) = running.max_by_key(|row| row.leads()) {
            let client = AdminClient::new(entry.as_ref().unwrap_or(&row.admin_address).clone(), None);
            statuses.extend(
                client
                    .continuous_backup()
                    .await
                    .ok()
                    .flatten()
                    .map(|status| (service, status)),
            );
        }
    }
    statuses
}

pub(super) fn render(statuses: &BTreeMap<ServiceKind, ContinuousStatus>) -> String {
    let lines = statuses.iter().map(|(service, status)| {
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
    lines.collect()
}
