//! Enables authentication, and then grants and revokes permissions. Once a revocation is acknowledged, no member may allow
//! what it revoked.

use std::sync::Arc;

use etcd_api::Error;
use etcd_api::etcdserverpb::auth_client::AuthClient;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::permission::Type;
use etcd_api::etcdserverpb::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::Status;
use tonic::codegen::Bytes;

use crate::{Load, MemberConnection, RETRY_PAUSE, answered};

const PASSWORD: &str = "pw";
/// Its bcrypt hash with the lowest cost, in base64. A hash that a member computes has a random salt, and takes long.
/// Both users get this one, which must not give them the same token.
const HASHED: &str = "JDJhJDA0JHF1b3JhdGVxdW9yYXRlcXVvcmF0ZXV4RzV2SmI1bE9qVTVRQWRDOXZIWVh4UGtockVTVWJx";
/// The user whose permissions change, and the name of its role.
const USER: &str = "guest";

/// Returns root's token, or `None` if the clients are stopped first. Each step may be repeated.
pub(crate) async fn enable(load: &Load) -> Option<String> {
    let done = |result: Result<(), Status>| match result {
        // Without a token, "user name is empty" means that authentication is already enabled.
        Err(status)
            if [Error::UserAlreadyExist, Error::RoleAlreadyExist, Error::UserEmpty]
                .iter()
                .any(|error| error.text() == status.message()) =>
        {
            Ok(())
        }
        other => other,
    };
    for member in (0..load.members.count())
        .cycle()
        .take_while(|_| !load.members.stopped())
    {
        let mut client = AuthClient::new(load.connection(member));
        let steps = async {
            done(
                client
                    .role_add(AuthRoleAddRequest { name: USER.into() })
                    .await
                    .map(drop),
            )?;
            for name in [USER, "root"] {
                let add = AuthUserAddRequest {
                    name: name.into(),
                    hashed_password: HASHED.into(),
                    ..AuthUserAddRequest::default()
                };
                done(client.user_add(add).await.map(drop))?;
                let grant = AuthUserGrantRoleRequest {
                    user: name.into(),
                    role: name.into(),
                };
                done(client.user_grant_role(grant).await.map(drop))?;
            }
            done(client.auth_enable(AuthEnableRequest {}).await.map(drop))?;
            login(load.connection(member), "root").await
        };
        if let Some(token) = answered(steps).await {
            return Some(token);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    None
}

async fn login(connection: MemberConnection, name: &str) -> Result<String, Status> {
    let request = AuthenticateRequest {
        name: name.into(),
        password: PASSWORD.into(),
    };
    Ok(AuthClient::new(connection)
        .authenticate(request)
        .await?
        .into_inner()
        .token)
}

pub(crate) async fn run(load: Arc<Load>) {
    let mut rng = StdRng::seed_from_u64(load.seed ^ 0xa074);
    // Each round has its own key, because a grant without a response may take effect at any later time.
    for round in (0..u64::MAX).take_while(|_| !load.members.stopped()) {
        grant_and_revoke(&load, &mut rng, format!("guarded/{round}").into()).await;
        tokio::time::sleep(10 * RETRY_PAUSE).await;
    }
}

async fn grant_and_revoke(load: &Load, rng: &mut StdRng, key: Bytes) -> Option<()> {
    let mut any = || load.connection(rng.random_range(0..load.members.count()));
    let token = answered(login(any(), USER)).await?;
    let grant = AuthRoleGrantPermissionRequest {
        name: USER.into(),
        perm: Some(Permission {
            perm_type: Type::Readwrite.into(),
            key: key.clone(),
            range_end: Bytes::new(),
        }),
    };
    answered(AuthClient::new(any()).role_grant_permission(grant)).await?;
    // The key never exists, so deleting it takes no revision that another checker would have to explain.
    let may_use = async |connection: MemberConnection| {
        let mut client = KvClient::new(MemberConnection {
            token: Some(token.clone()),
            ..connection
        });
        let (key, mut writer) = (key.clone(), client.clone());
        let write = writer.delete_range(DeleteRangeRequest {
            key: key.clone(),
            ..DeleteRangeRequest::default()
        });
        let read = client.range(RangeRequest {
            key,
            ..RangeRequest::default()
        });
        let (written, read) = tokio::join!(answered(write), answered(read));
        written.is_some() || read.is_some()
    };
    let was_allowed = may_use(any()).await;
    let revoke = AuthRoleRevokePermissionRequest {
        role: USER.into(),
        key: key.clone(),
        range_end: Bytes::new(),
    };
    answered(AuthClient::new(any()).role_revoke_permission(revoke)).await?;
    let everywhere = (0..load.members.count()).map(|member| may_use(load.connection(member)));
    if futures::future::join_all(everywhere).await.contains(&true) {
        load.broke(format!("{key:?} can be used after its permission was revoked"));
    }
    load.revoked
        .fetch_add(was_allowed.into(), std::sync::atomic::Ordering::Relaxed);
    Some(())
}
