//! Checks, renews and repairs operator-issued peer certificates during a reconcile.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::Event;
use tokio::time::Instant;

use super::Work;
use crate::apply::{self, Apply};
use crate::certificates::rotation::{self, Next, Readers, Why};
use crate::kinds::Group;
use crate::memory::Memory;
use crate::status::events;
use crate::validate::Validated;

/// What the certificate rotation is waiting for. `None` if it is not waiting, or if the operator does not issue the
/// certificates.
pub(super) fn waits_for(group: &Validated, memory: &Memory) -> Option<String> {
    let looks_after = group.issues_certificates && !group.is_paused;
    let (waits_for, _) = memory.renewal.as_ref().filter(|_| looks_after)?;
    waits_for.clone()
}

impl<K: Group> Work<'_, K> {
    /// Executes the rotation steps that are due, if any.
    pub(super) async fn renew_certificates(&self, memory: &mut Memory) -> Result<(), Apply> {
        if let Some((None, at)) = &memory.renewal
            && at.elapsed() < LOOK_INTERVAL
        {
            return Ok(());
        }
        let client = &self.context.shared.client;
        for _ in 0..STEPS_MAX {
            let kept = apply::certificates::read(client, self.group).await?;
            let now = Timestamp::now().as_second();
            let next = rotation::next(
                kept.authority.as_ref(),
                kept.members.as_ref(),
                (&self.group.names.resource, &self.group.names.server_name()),
                &Readers::of(self.observed, kept.members.as_ref()),
                now,
            );
            let waits_for = match &next {
                Next::Nothing => None,
                Next::Wait(what) => Some(what.clone()),
                step => {
                    apply::certificates::carry_out(client, self.group, &kept, step, now).await?;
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
fn event_of(step: &Next, is_new: bool) -> Option<Event> {
    let (what, why) = match step {
        Next::Authority { why, .. } => ("the authority of the certificates between members", why),
        Next::Members(why) => ("the certificate between members", why),
        Next::Forget => {
            let note =
                "every member shows a certificate of the new authority: the former one is trusted no more";
            return Some(events::normal("AuthorityReplaced", note));
        }
        Next::Nothing | Next::Wait(_) | Next::Trust => return None,
    };
    let note = match why {
        _ if is_new => return None,
        Why::Due => format!("{what} was renewed before its end"),
        Why::Succession => format!("{what} was issued by the new authority, which every member trusts"),
        Why::Missing => format!("{what} was gone, and is made anew"),
        Why::Unusable(why) => format!("{what} {why}, and is made anew"),
    };
    Some(match why {
        Why::Due | Why::Succession => events::normal("CertificatesRenewed", &note),
        Why::Missing | Why::Unusable(_) => events::warning("CertificatesRepaired", &note),
    })
}

/// How often the certificates are checked while nothing is due: the operator does not watch Secrets.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum rotation steps per reconcile. The usual maximum is four: generate a CA, write the trust bundle, issue the
/// members' certificate, and confirm that nothing is left.
const STEPS_MAX: usize = 5;
