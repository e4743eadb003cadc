//! Growth of the key-value store: watches, keys, leases, users and lock waiters.

use anyhow::Context;
use etcd_api::etcdserverpb::auth_client::AuthClient;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::lease_client::LeaseClient;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    AuthRoleAddRequest, AuthUserAddRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use etcd_api::v3lockpb::LockRequest;
use etcd_api::v3lockpb::lock_client::LockClient;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::Streaming;
use tonic::transport::Channel;

use super::Steps;
use crate::store::Kind;

const REQUESTS_AT_ONCE: usize = 32;

pub(super) fn measure(count: usize) -> anyhow::Result<Steps> {
    let store = Kind::Quorate.start(1)?;
    let mut steps = Steps::begin(store.pids.clone())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(load(store.leader, count, &mut steps))?;
    Ok(steps)
}

async fn load(port: u16, count: usize, steps: &mut Steps) -> anyhow::Result<()> {
    let channel = &Channel::from_shared(format!("http://127.0.0.1:{port}"))?
        .connect()
        .await?;
    let mut events = watch(channel, 0..count).await?;
    steps.done("store: create 2,000 watches on one stream")?;
    let _idle: Vec<_> = stream::iter(count..count + count / 10)
        .then(|key| watch(channel, key..key + 1))
        .try_collect()
        .await?;
    steps.done("store: open 200 more streams")?;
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
    steps.done("store: put 2,000 watched keys, each with a lease")?;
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
    steps.done("store: add 2,000 users and roles")?;
    KvClient::new(channel.clone())
        .delete_range(DeleteRangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            prev_kv: false,
        })
        .await?;
    receive(&mut events, count).await?;
    steps.done("store: delete the 2,000 watched keys at once")?;
    queue_for_locks(port, count / 10, steps).await?;
    each(count, async |key| {
        KvClient::new(channel.clone())
            .put(PutRequest {
                key: format!("other/{key}").into(),
                ..PutRequest::default()
            })
            .await
    })
    .await?;
    steps.done("store: put 2,000 keys beside those contenders")
}

/// The contenders wait until the runtime ends. They have their own connection, because each needs a stream.
async fn queue_for_locks(port: u16, contenders: usize, steps: &mut Steps) -> anyhow::Result<()> {
    let channel = Channel::from_shared(format!("http://127.0.0.1:{port}"))?
        .connect()
        .await?;
    let keys = WatchCreateRequest {
        key: "lock/".into(),
        range_end: "lock0".into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(keys)),
    };
    let mut joined = WatchClient::new(channel.clone())
        .watch(stream::iter([request]))
        .await?
        .into_inner();
    receive(&mut joined, 1).await?;
    for _ in 0..contenders {
        let mut client = LockClient::new(channel.clone());
        tokio::runtime::Handle::current().spawn(async move {
            client
                .lock(LockRequest {
                    name: "lock".into(),
                    lease: 0,
                })
                .await
        });
        receive(&mut joined, 1).await?;
    }
    steps.done("store: queue 200 contenders for one lock")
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
