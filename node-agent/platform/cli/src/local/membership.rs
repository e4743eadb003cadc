//! Executes the steps of [`operator_api::membership::plan`] through the members' admin API.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{AdminClient, ClientError};
use futures::future::join_all;
use operator_api::admin::MemberStatus;
use operator_api::membership::{Offer, Step};

use super::layout::MemberLayout;

/// The members' addresses and directories, by name.
pub(crate) type MemberLayouts = BTreeMap<String, MemberLayout>;

/// The status of each member, by name; `None` if it did not respond.
pub(crate) type Statuses = BTreeMap<String, Option<MemberStatus>>;

/// Requests every member's status concurrently. A response counts only if it comes from the process in `pids`: another
/// process may have taken the port of a member that is down.
pub(crate) async fn observe(
    client: AdminClient,
    layouts: MemberLayouts,
    pids: BTreeMap<String, u32>,
) -> Statuses {
    let polled = layouts.into_values().map(|slot| {
        let client = client.at(&slot.admin.to_string());
        let pid = pids.get(&slot.name).copied();
        async move {
            let answer = match pid {
                Some(_) => tokio::time::timeout(STATUS_TIMEOUT, client.status()).await,
                None => return (slot.name, None),
            };
            let status = answer
                .ok()
                .and_then(Result::ok)
                .filter(|status| status.pid == pid && status.name == slot.name);
            (slot.name, status)
        }
    });
    join_all(polled).await.into_iter().collect()
}

/// Sends the admin API request for one membership step; a step that needs no request does nothing. Returns the new
/// member's identity if the leader assigned one.
pub(crate) async fn ask(
    client: AdminClient,
    layouts: MemberLayouts,
    group_id: String,
    step: Step,
) -> Result<Option<Offer>, ClientError> {
    let Some(name) = step.recipient() else {
        return Ok(None);
    };
    let layout = layouts.get(name);
    let layout = layout.ok_or_else(|| ClientError::Invalid(format!("there is no member {name}")))?;
    client
        .at(&layout.admin.to_string())
        .execute(&step, &group_id)
        .await
}

/// Timeout of a status request. The request is cheap, so a member that takes longer is paused or hung, and must not
/// delay the others.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
