//! The group's origin and its recoverable period in a resource's status.

use k8s_openapi::jiff::Timestamp;
use operator_api::resources::RecoverablePeriod;
use operator_api::verdict::GroupOrigin;

use super::GroupReconciler;
use crate::kinds::Group;

impl<K: Group> GroupReconciler<'_, K> {
    /// The origin that the leader reports, or else the former one.
    pub(super) async fn origin(&self) -> Option<GroupOrigin> {
        let reported = async {
            let client = self.context.shared.members.client(&self.leader()?, None);
            client.origin().await.ok()?
        };
        reported.await.or_else(|| self.former.as_ref()?.origin.clone())
    }

    /// The period that the leader reports. Without a leader the former one stays, because a restore is most likely then.
    pub(super) async fn recoverable_period(&self) -> Option<RecoverablePeriod> {
        self.group.agent.continuous_backup.as_ref()?;
        let mut period = self
            .former
            .as_ref()
            .and_then(|former| former.continuous_backup.clone())
            .unwrap_or_default();
        period.lag_seconds = None;
        if let Some(leader) = self.leader()
            && let Ok(Some(status)) = self
                .context
                .shared
                .members
                .client(&leader, None)
                .continuous_backup()
                .await
        {
            let text = |unix_ms: u64| {
                Some(
                    Timestamp::from_millisecond(unix_ms.try_into().ok()?)
                        .ok()?
                        .to_string(),
                )
            };
            period.from = status.from_unix_ms.and_then(text);
            period.until = status.from_unix_ms.and(text(status.until_unix_ms));
            period.lag_seconds = status.lag_seconds.try_into().ok();
        }
        // Server-side apply turns an emptied object into null, and the API server then refuses the whole status.
        (period != RecoverablePeriod::default()).then_some(period)
    }
}
