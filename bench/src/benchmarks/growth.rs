//! Benchmark: how the key-value store's CPU time grows when two dimensions grow at once.

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use e2e::etcd::Store;
use etcd_api::etcdserverpb::auth_client::AuthClient;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::lease_client::LeaseClient;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    AuthRoleAddRequest, AuthUserAddRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::cost::thread_times;
use crate::results::ResultWriter;
use crate::results::growth::Case;

/// The usual number of each thing.
const USUAL: usize = 2000;
const REQUESTS_AT_ONCE: usize = 32;

/// Measures watches, keys, leases and users at a usual size, and at ten times that size.
#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let [usual, large] = [USUAL, 10 * USUAL].map(|count| {
        let store = Store::Quorate.start(1)?;
        runtime.block_on(measure(store.leader, &store.pids, count))
    });
    let case = |((name, usual), (_, large)): ((&str, f64), (&str, f64))| Case {
        name: name.to_owned(),
        cpu_ms: [usual, large],
    };
    println!(
        "\n{}",
        arguments
            .writer
            .save(&Vec::from_iter(usual?.into_iter().zip(large?).map(case)))?
    );
    Ok(())
}

/// The CPU time of each step, in milliseconds. Each step keeps what the earlier ones have created.
async fn measure(port: u16, pids: &[u32], count: usize) -> anyhow::Result<Vec<(&'static str, f64)>> {
    let channel = &Channel::from_shared(format!("http://127.0.0.1:{port}"))?
        .connect()
        .await?;
    let (mut before, mut steps) = (thread_times(pids)?.remove(0), Vec::new());
    let mut done = |name| {
        let after = thread_times(pids)?.remove(0);
        let used = after.iter().map(|(id, (_, time))| {
            time.saturating_sub(before.get(id).map_or(Duration::ZERO, |(_, time)| *time))
        });
        steps.push((name, used.sum::<Duration>().as_secs_f64() * 1e3));
        before = after;
        anyhow::Ok(())
    };
    let mut events = watch(channel, 0..count).await?;
    done("create 2,000 watches on one stream")?;
    let _idle: Vec<_> = stream::iter(count..count + count / 10)
        .then(|key| watch(channel, key..key + 1))
        .try_collect()
        .await?;
    done("open 200 more streams")?;
    let puts = each(count, async |key| {
        let lease = LeaseClient::new(channel.clone())
            .lease_grant(LeaseGrantRequest { ttl: 600, id: 0 })
            .await?
            .into_inner()
            .id;
        KvClient::new(channel.clone())
            .put(PutRequest {
                key: key.into(),
                lease,
                ..PutRequest::default()
            })
            .await
    });
    tokio::try_join!(puts, receive(&mut events, count))?;
    done("put 2,000 watched keys, each with a lease")?;
    each(count, async |name| {
        let (mut auth, mut user) = (
            AuthClient::new(channel.clone()),
            AuthUserAddRequest {
                name: name.clone(),
                ..AuthUserAddRequest::default()
            },
        );
        user.options.get_or_insert_default().no_password = true;
        auth.user_add(user).await?;
        auth.role_add(AuthRoleAddRequest { name }).await
    })
    .await?;
    done("add 2,000 users and roles")?;
    KvClient::new(channel.clone())
        .delete_range(DeleteRangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            prev_kv: false,
        })
        .await?;
    receive(&mut events, count).await?;
    done("delete the 2,000 watched keys at once")?;
    Ok(steps)
}

async fn each<T>(
    count: usize,
    request: impl AsyncFn(String) -> Result<T, tonic::Status>,
) -> anyhow::Result<()> {
    let responses = stream::iter(0..count)
        .map(|number| request(number.to_string()))
        .buffer_unordered(REQUESTS_AT_ONCE);
    Ok(responses.map_ok(drop).try_collect().await?)
}

async fn watch(channel: &Channel, keys: std::ops::Range<usize>) -> anyhow::Result<Streaming<WatchResponse>> {
    let create = |key: usize| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: key.to_string().into(),
            ..WatchCreateRequest::default()
        })),
    };
    let mut responses = WatchClient::new(channel.clone())
        .watch(stream::iter(keys.clone().map(create)))
        .await?
        .into_inner();
    receive(&mut responses, keys.len()).await?;
    Ok(responses)
}

async fn receive(responses: &mut Streaming<WatchResponse>, count: usize) -> anyhow::Result<()> {
    for _ in 0..count {
        responses
            .message()
            .await?
            .filter(|response| !response.canceled)
            .context("a watch has ended")?;
    }
    Ok(())
}
