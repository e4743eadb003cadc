//! A group matches its spec only when its leader runs the configuration, its sources are imported, and its edge caches
//! run the same rules.

use operator_api::config::ServiceSettings;

use super::GroupReconciler;
use crate::kinds::Group;
use crate::memory::ResourceState;
use crate::observe;
use crate::plan::Progress;
use crate::plan::caches::UPDATING;

impl<K: Group> GroupReconciler<'_, K> {
    /// Takes back a complete progress while the configuration has not had all its effects. Returns the newest version
    /// that has. A later outage of a source or an edge cache does not count as an unfinished change.
    pub(super) async fn await_rollout(
        &mut self,
        memory: &ResourceState,
        token: &str,
        is_applied: bool,
    ) -> Option<i64> {
        let former = self.former.as_ref();
        let reconciled = former.and_then(|former| former.reconciled_config_version);
        let config = self
            .observed
            .leader()
            .and_then(|leader| leader.detail.as_ref()?.config.as_ref());
        let Some(version) = config
            .map(|config| config.version)
            .filter(|_| self.plan.progress == Progress::Complete)
        else {
            return reconciled;
        };
        let current = i64::try_from(version).ok();
        let is_reconciled =
            former.and_then(|former| former.group.reconciled_generation) == self.group.generation;
        let is_newer = memory
            .committed_version
            .is_some_and(|committed| committed != version);
        let pending = if is_newer || !is_applied && !is_reconciled {
            Some(Progress::Moving(
                "Reconfiguring",
                "the members adopt a new configuration".to_owned(),
            ))
        } else if reconciled == current && is_reconciled {
            None
        } else if let Some(source) = self.pending_source(token).await {
            Some(Progress::Moving(
                "ImportingSources",
                format!("the source {source} is not imported yet"),
            ))
        } else {
            self.outdated_cache(version)
                .await
                .map(|why| Progress::Deferred(UPDATING, why))
        };
        let Some(progress) = pending else {
            return current;
        };
        self.plan.progress = progress;
        reconciled
    }

    async fn pending_source(&self, token: &str) -> Option<String> {
        let ServiceSettings::Tftp(tftp) = &self.group.agent.service else {
            return None;
        };
        let leader = self
            .context
            .shared
            .members
            .client(&self.leader()?, Some(token.to_owned()));
        for source in &tftp.sources {
            if !leader.is_source_imported(source.name()).await.unwrap_or(false) {
                return Some(source.name().to_owned());
            }
        }
        None
    }

    /// Says which edge cache is not known to run this version.
    async fn outdated_cache(&self, version: u64) -> Option<String> {
        let shared = &self.context.shared;
        for caches in &self.group.caches {
            let pods = observe::cache_pods(shared.client.clone(), caches)
                .await
                .unwrap_or_default();
            let statuses = shared
                .members
                .statuses(observe::admin_endpoints(caches, pods.iter()))
                .await;
            let runs = |name: &String| {
                let status = statuses
                    .iter()
                    .find(|(own, _)| own == name)
                    .and_then(|(_, status)| status.as_ref());
                let detail = status.and_then(|status| status.detail.as_ref());
                detail.is_some_and(|detail| {
                    detail
                        .config
                        .as_ref()
                        .is_none_or(|config| config.version == version)
                })
            };
            if let Some(name) = (0..caches.replicas)
                .map(|ordinal| caches.names.pod(ordinal))
                .find(|name| !runs(name))
            {
                return Some(format!(
                    "the edge cache {name} is not known to run the current rules"
                ));
            }
        }
        None
    }
}
