//! The client side of the `Bootstrap` gRPC service.

use std::time::Duration;

use tokio::time::timeout;
use tonic::{Response, Status};

use crate::contract::options::Seeds;
use crate::member::Member;
use crate::transport::dial::{dial, reason, with_secret_hint};
use crate::transport::proto::Introduction;
use crate::transport::proto::bootstrap_client::BootstrapClient;

pub(crate) type Client = BootstrapClient<tonic::transport::Channel>;

/// Describes this member for the `Introduce` and `Join` RPCs.
pub(crate) fn introduction(member: &Member, seeds: &Seeds) -> Introduction {
    let node = member.own_node();
    Introduction {
        service: member.service.to_owned(),
        name: node.name,
        peer_address: node.peer_address,
        admin_address: node.admin_address,
        seeds: seeds.addresses().to_vec(),
        group: member
            .running()
            .map(|running| running.identity.group_id.to_string())
            .unwrap_or_default(),
        has_backup: member.options.restore.is_some(),
    }
}

/// Calls the member at `seed` on a new connection. The error is a message for the administrator.
pub(crate) async fn call_seed<T>(
    member: &Member,
    seed: &str,
    limit: Duration,
    call: impl AsyncFnOnce(Client) -> Result<Response<T>, Status>,
) -> Result<T, String> {
    let channel = dial(seed, member.certificates.clone()).map_err(|error| error.to_string())?;
    match timeout(limit, call(BootstrapClient::new(channel))).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(with_secret_hint(reason(&status))),
        Err(_) => Err(format!("no response within {} s", limit.as_secs())),
    }
}
