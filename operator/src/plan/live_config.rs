//! Decides whether a changed configuration reaches the members through their Raft log, instead of through new pods.
//!
//! The pod template names a ConfigMap. While only options change that members can adopt while they run, the template keeps
//! its ConfigMap, and the operator commits the options to the log, where they override the file.

use operator_api::ServiceKind;
use operator_api::config::ServiceSettings;
use operator_api::config::group::GroupConfig;

use super::{Observed, Plan, Pod, StatefulSet, UPGRADE_FAILED, UPGRADING};
use crate::validate::{Validated, hash};

/// Makes each set of pods keep its ConfigMap if no restart is needed. `restart_hash` covers everything about a set whose
/// change needs one.
pub(crate) fn keep_config_maps(
    group: &mut Validated,
    observed: &Observed,
    restart_hash: fn(&Validated) -> String,
) {
    // Before the bootstrap there is no log, and a restore checks the rules in the file.
    let has_log = observed
        .answers
        .values()
        .flatten()
        .any(|status| status.node_id.is_some());
    let keep = |pods: &mut Validated, standing: Option<&StatefulSet>| {
        let standing =
            standing.filter(|standing| standing.config_hash.as_ref() != Some(&pods.config_hash))?;
        let (fixed, whole) = standing.live_config.as_ref()?.split_once(' ')?;
        // A change that was accepted earlier stays so, even while no member responds.
        if fixed == restart_hash(pods) && (has_log || whole == hash(&pods.config_text)) {
            pods.config_hash = standing.config_hash.clone()?;
        }
        Some(())
    };
    keep(group, observed.stateful_set.as_ref());
    for caches in &mut group.caches {
        let standing = observed.caches.get(&caches.names.stateful_set());
        keep(caches, standing.map(|set| &set.stateful_set));
    }
}

/// Whether to send the configuration to the leader now. The leader ignores one that changes nothing.
pub(crate) fn must_send(group: &Validated, observed: &Observed, plan: &Plan) -> bool {
    let Some((leader, status)) = observed
        .leader()
        .and_then(|leader| leader.detail.as_ref())
        .and_then(|leader| Some((leader, leader.config.as_ref()?)))
    else {
        return false;
    };
    let is_kept = group.config_hash != hash(&group.config_text);
    // A leader that cannot decrypt the stored version has none in force, and is not ready until it gets a new one.
    let may_lack_rules = !leader.ready && leader.alarm.is_some();
    // New pods get the configuration from their file, unless the log has one that overrides it. A store's users are only in
    // the log, so no missing pod may hold them up.
    let replaces_pods = matches!(plan.progress.pending(), Some((UPGRADING | UPGRADE_FAILED, _)));
    status.version > 0 || is_kept || may_lack_rules || !replaces_pods
}

/// Keeps a hub's TLS out of `config` until all pods mount its certificate. A hub adopts that option at once, and serves no
/// client without the files.
pub(crate) fn withhold_unmounted(config: &mut GroupConfig, group: &Validated, observed: &Observed) {
    if group.names.kind == ServiceKind::Adc && observed.pods.values().any(|pod| !pod.has_client_tls) {
        config.options.remove("service.tls");
    }
}

/// Whether a boot server changes between HTTP and HTTPS, and has no leader yet that speaks the new protocol.
pub(crate) fn awaits_web_protocol(group: &Validated, observed: &Observed) -> bool {
    let ServiceSettings::Tftp(tftp) = &group.agent.service else {
        return false;
    };
    let is_former = |pod: &Pod| {
        tftp.http
            .as_ref()
            .is_some_and(|http| http.tls.is_some() != pod.has_client_tls)
    };
    let leader = observed
        .leader()
        .and_then(|leader| observed.pods.get(&leader.name));
    leader.map_or_else(|| observed.pods.values().any(is_former), is_former)
}
