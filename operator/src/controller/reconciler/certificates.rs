//! Checks, renews and repairs the certificates that the operator issues during a reconcile.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::Event;
use tokio::time::Instant;

use super::GroupReconciler;
use crate::apply::{self, Apply};
use crate::certificates::rotation::{self, RenewalReason, RotationStep, StaleMembers};
use crate::kinds::{Group, StoredFile};
use crate::memory::{ResourceState, SECRET_FRESH_FOR};
use crate::names::REISSUED_ANNOTATION;
use crate::status::events;
use crate::validate::Validated;

/// What the certificate rotation is waiting for. `None` if it is not waiting, or if the operator does not issue the
/// certificates.
pub(super) fn waits_for(group: &Validated, memory: &ResourceState) -> Option<String> {
    let looks_after = group.issues_certificates && !group.is_paused;
    let (waits_for, _) = memory.renewal.as_ref().filter(|_| looks_after)?;
    waits_for.clone()
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Renews the certificate of a store's client ports if the operator issues it, and notes its CA for the users.
    pub(super) async fn renew_server_certificate(&self, memory: &mut ResourceState) -> Result<(), Apply> {
        let is_fresh = memory
            .server_ca
            .as_ref()
            .is_some_and(|(_, at)| at.elapsed() < SECRET_FRESH_FOR);
        let inputs = Some((self.group.generation, self.addresses.clone()));
        if is_fresh && memory.server_ca_for == inputs {
            return Ok(());
        }
        let ca = match &self.group.server_certificate {
            None => None,
            Some(certificate) => match &certificate.issued_for {
                Some(further) => {
                    let (client, now) = (&self.context.shared.client, Timestamp::now().as_second());
                    let hosts = self.addresses.certified(self.group, further);
                    let (ca, is_reissued) =
                        apply::certificates::renew_server(client, self.group, &hosts, now).await?;
                    if is_reissued {
                        self.hasten_mounts(now).await;
                    }
                    Some(ca)
                }
                None => {
                    let file = StoredFile {
                        option: "clientTls",
                        is_secret: true,
                        object: &certificate.secret,
                        key: "ca.crt",
                    };
                    super::live_config::read(&self.context.shared.client, self.group, file).await?
                }
            },
        };
        (memory.server_ca, memory.server_ca_for) = (Some((ca, Instant::now())), inputs);
        Ok(())
    }

    /// Makes the kubelets renew the members' files now, because a new address is published at once. Otherwise they do that
    /// within 90 s, so a failure needs no retry.
    async fn hasten_mounts(&self, now: i64) {
        let api = Api::<Pod>::namespaced(self.context.shared.client.clone(), &self.group.names.namespace);
        let patch = Patch::Merge(
            serde_json::json!({"metadata": {"annotations": {REISSUED_ANNOTATION: now.to_string()}}}),
        );
        for pod in self.observed.pods.keys() {
            api.patch(pod, &PatchParams::default(), &patch).await.ok();
        }
    }

    /// Executes the rotation steps that are due, if any.
    pub(super) async fn renew_certificates(&self, memory: &mut ResourceState) -> Result<(), Apply> {
        if let Some((None, at)) = &memory.renewal
            && at.elapsed() < SECRET_FRESH_FOR
        {
            return Ok(());
        }
        let client = &self.context.shared.client;
        for _ in 0..STEPS_MAX {
            let kept = apply::certificates::read(client, self.group).await?;
            let now = Timestamp::now().as_second();
            let next = rotation::next(
                kept.ca.as_ref(),
                kept.members.as_ref(),
                (&self.group.names.resource, &self.group.names.server_name()),
                &StaleMembers::of(self.observed, kept.members.as_ref()),
                now,
            );
            let waits_for = match &next {
                RotationStep::Nothing => None,
                RotationStep::Wait(what) => Some(what.clone()),
                step => {
                    apply::certificates::execute(client, self.group, &kept, step, now).await?;
                    if let Some(event) = event_of(step, self.observed.stateful_set.is_none()) {
                        self.publish(&event).await;
                    }
                    continue;
                }
            };
            memory.renewal = Some((waits_for, Instant::now()));
            return Ok(());
        }
        // Another writer keeps changing the Secrets. The next reconcile continues.
        memory.renewal = None;
        Ok(())
    }
}

/// The event for an executed rotation step. The first certificates of a new group get no event.
fn event_of(step: &RotationStep, is_new: bool) -> Option<Event> {
    let (what, why) = match step {
        RotationStep::Ca { why, .. } => ("the peer CA", why),
        RotationStep::Members(why) => ("the peer certificate", why),
        RotationStep::Forget => {
            let note = "every member presents a certificate from the new CA; the old CA is no longer trusted";
            return Some(events::normal("AuthorityReplaced", note));
        }
        RotationStep::Nothing | RotationStep::Wait(_) | RotationStep::Trust => return None,
    };
    let note = match why {
        _ if is_new => return None,
        RenewalReason::Due => format!("{what} was renewed before it expired"),
        RenewalReason::Succession => {
            format!("{what} was issued by the new CA, which every member trusts")
        }
        RenewalReason::Missing => format!("{what} was missing and is regenerated"),
        RenewalReason::Unusable(why) => format!("{what} {why}, and is regenerated"),
    };
    Some(match why {
        RenewalReason::Due | RenewalReason::Succession => events::normal("CertificatesRenewed", &note),
        RenewalReason::Missing | RenewalReason::Unusable(_) => events::warning("CertificatesRepaired", &note),
    })
}

/// Maximum rotation steps per reconcile. The usual maximum is four: generate a CA, write the trust bundle, issue the
/// members' certificate, and confirm that nothing is left.
const STEPS_MAX: usize = 5;
