//! The `Auth` service. Each name in the tokens file also appears, read-only, as a user with a role of the same name.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::auth_server::Auth;
use etcd_api::etcdserverpb::permission::Type;
use etcd_api::etcdserverpb::*;
use kv_core::auth::{self, Access, AuthChange, PasswordHash, ROOT};
use kv_core::etcd::{End, Span};
use tonic::{Code, Request, Response, Status};

use crate::etcd::errors::{refused, status, user_status};
use crate::etcd::service::{EtcdCaller, EtcdService};
use crate::etcd::{messages, requests};
use crate::requests::access::{Grant, Level, Tokens, client_address};
use crate::requests::peer::{Login, Secret};
use crate::requests::users::Users;

#[tonic::async_trait]
impl Auth for EtcdService {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let (admin, _) = administrator(self, request)?;
        let header = change(self, &admin, None, AuthChange::Enable).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let (admin, _) = administrator(self, request)?;
        let users = self.handles.users.current(admin.caller.deadline);
        // Without any token, the store would stay closed, and no client could enable its users again.
        if has_tokens(self) && (names(self).is_empty() || !users.await.map_err(status)?.is_enabled) {
            return Err(Status::failed_precondition(
                "the configuration requires authentication: remove tokensFile and set `access: open` to open the store",
            ));
        }
        let header = change(self, &admin, None, AuthChange::Disable).await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    /// As in etcd 3.7, this needs no token, but refuses an invalid one.
    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let caller = self.anonymous(request.metadata())?;
        let auth = self
            .handles
            .users
            .current(caller.deadline)
            .await
            .map_err(status)?;
        if let Err(invalid @ Error::InvalidAuthToken) = self.grant(request.metadata().as_ref()) {
            return Err(invalid.into());
        }
        Ok(Response::new(AuthStatusResponse {
            header: Some(self.header_now()),
            enabled: auth.is_enabled || has_tokens(self),
            auth_revision: auth.revision + 1,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let headers = request.metadata().as_ref();
        let (deadline, from) = (self.deadline(headers), client_address(headers).to_owned());
        let AuthenticateRequest { name, password } = request.into_inner();
        let password = Secret(password);
        let token = self
            .handles
            .users
            .login(Login { name, password, from }, deadline)
            .await;
        let token = token.map_err(user_status)?;
        Ok(Response::new(AuthenticateResponse {
            header: Some(self.header_now()),
            token,
        }))
    }

    async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        if asked.name.is_empty() {
            return Err(Error::UserEmpty.into());
        }
        if names(self).contains(&asked.name) {
            return Err(Error::UserAlreadyExist.into());
        }
        let password = match asked.options.is_some_and(|options| options.no_password) {
            true => None,
            false => Some(password_hash(self, &admin, asked.password, &asked.hashed_password).await?),
        };
        let header = change(
            self,
            &admin,
            None,
            AuthChange::AddUser(asked.name.into(), password),
        )
        .await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let name = &*request.get_ref().name;
        let auth = read(self, &request, |grant, _| grant.name() == Some(name)).await?;
        let roles = match auth.users.get(name) {
            Some(user) => user.roles.iter().map(ToString::to_string).collect(),
            None if names(self).iter().any(|other| other == name) => vec![name.to_owned()],
            None => return Err(Error::UserNotFound.into()),
        };
        Ok(Response::new(AuthUserGetResponse {
            header: Some(self.header_now()),
            roles,
        }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let auth = read(self, &request, |_, _| false).await?;
        Ok(Response::new(AuthUserListResponse {
            header: Some(self.header_now()),
            users: with_names(self, auth.users.keys()),
        }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let header = change(
            self,
            &admin,
            Some(&asked.name),
            AuthChange::DeleteUser(asked.name.as_str().into()),
        )
        .await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        // An unset variable in a script must not let anyone log in as this user.
        if asked.password.is_empty() && asked.hashed_password.is_empty() {
            return Err(Status::invalid_argument("the new password is empty"));
        }
        let hash = password_hash(self, &admin, asked.password, &asked.hashed_password).await?;
        let header = change(
            self,
            &admin,
            Some(&asked.name),
            AuthChange::SetPassword(asked.name.as_str().into(), hash),
        )
        .await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let grant = AuthChange::GrantRole(asked.user.as_str().into(), asked.role.into());
        let header = change(self, &admin, Some(&asked.user), grant).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let revoke = AuthChange::RevokeRole(asked.name.as_str().into(), asked.role.into());
        let header = change(self, &admin, Some(&asked.name), revoke).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        if asked.name.is_empty() {
            return Err(Error::RoleEmpty.into());
        }
        let header = change(self, &admin, None, AuthChange::AddRole(asked.name.into())).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let name = &*request.get_ref().role;
        let is_own = |grant: &Grant, auth: &auth::Auth| match grant.is_user() {
            true => grant
                .name()
                .and_then(|user| auth.users.get(user))
                .is_some_and(|user| user.roles.contains(name)),
            false => grant.name() == Some(name) && !auth.roles.contains_key(name),
        };
        let auth = read(self, &request, is_own).await?;
        let rules = self
            .handles
            .authenticator
            .tokens(|tokens| tokens.role(name))
            .unwrap_or_default();
        let permissions = match auth.roles.get(name) {
            Some(_) if name == ROOT => vec![auth::Permission {
                span: Span::of_prefix(b""),
                access: Access::ReadWrite,
            }],
            Some(permissions) => permissions.clone(),
            None if rules.is_empty() => return Err(Error::RoleNotFound.into()),
            None => rules.into_iter().map(as_in_etcd).collect(),
        };
        Ok(Response::new(AuthRoleGetResponse {
            header: Some(self.header_now()),
            perm: permissions.iter().map(message).collect(),
        }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let auth = read(self, &request, |_, _| false).await?;
        Ok(Response::new(AuthRoleListResponse {
            header: Some(self.header_now()),
            roles: with_names(self, auth.roles.keys()),
        }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let header = change(
            self,
            &admin,
            Some(&asked.role),
            AuthChange::DeleteRole(asked.role.as_str().into()),
        )
        .await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let permission = permission(&asked.perm.ok_or(Error::PermissionNotGiven)?)?;
        let grant = AuthChange::GrantPermission(asked.name.as_str().into(), permission);
        let header = change(self, &admin, Some(&asked.name), grant).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let (admin, asked) = administrator(self, request)?;
        let span = requests::span(&asked.key, &asked.range_end).map_err(|_| Error::PermissionNotGranted)?;
        let revoke = AuthChange::RevokePermission(asked.role.as_str().into(), span);
        let header = change(self, &admin, Some(&asked.role), revoke).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}

struct Administrator {
    caller: EtcdCaller,
    address: String,
}

/// Authenticates the client of a change, who must be an administrator.
fn administrator<T>(service: &EtcdService, request: Request<T>) -> Result<(Administrator, T), Status> {
    let caller = service.caller(request.metadata())?;
    caller.grant.check(Level::Admin, "").map_err(refused)?;
    let address = client_address(request.metadata().as_ref()).to_owned();
    Ok((Administrator { caller, address }, request.into_inner()))
}

/// Commits a change of the user or role `name`, and returns the response's header.
async fn change(
    service: &EtcdService,
    Administrator { caller, address }: &Administrator,
    name: Option<&String>,
    change: AuthChange,
) -> Result<Option<ResponseHeader>, Status> {
    // `Debug` hides the hashes of passwords.
    let what = format!("{change:?}");
    let changed = service.handles.users.change(change, caller.requester()).await;
    match changed.map_err(user_status) {
        Ok(()) => {
            base::audit::change(&what, caller.grant.name().unwrap_or("anonymous"), address);
            Ok(Some(service.header_now()))
        }
        Err(status)
            if status.code() == Code::FailedPrecondition
                && name.is_some_and(|name| names(service).contains(name)) =>
        {
            Err(Status::failed_precondition(
                "this user or role is defined in the tokens file: edit that file to change it",
            ))
        }
        Err(status) => Err(status),
    }
}

/// Reads the users and roles for an administrator, or for a client that asks about what `is_own`.
async fn read<T>(
    service: &EtcdService,
    request: &Request<T>,
    is_own: impl FnOnce(&Grant, &auth::Auth) -> bool,
) -> Result<Arc<auth::Auth>, Status> {
    let caller = service.caller(request.metadata())?;
    let auth = service
        .handles
        .users
        .current(caller.deadline)
        .await
        .map_err(status)?;
    let grant = service
        .handles
        .authenticator
        .renew(&caller.grant)
        .map_err(refused)?;
    match grant.is_administrator() || is_own(&grant, &auth) {
        true => Ok(auth),
        false => Err(Error::PermissionDenied.into()),
    }
}

/// The hash of a new password. A client sends either the password, or its bcrypt hash in base64.
async fn password_hash(
    service: &EtcdService,
    Administrator { caller, .. }: &Administrator,
    password: String,
    hashed: &str,
) -> Result<PasswordHash, Status> {
    let hash = match hashed {
        "" => service.handles.users.hash(password, caller.deadline).await,
        hashed => Users::checked_hash(&BASE64_STANDARD.decode(hashed).unwrap_or_default()),
    };
    hash.map_err(user_status)
}

fn has_tokens(service: &EtcdService) -> bool {
    service.handles.authenticator.tokens(|_| ()).is_some()
}

/// The names in the tokens file.
fn names(service: &EtcdService) -> std::collections::BTreeSet<String> {
    service
        .handles
        .authenticator
        .tokens(Tokens::names)
        .unwrap_or_default()
}

/// These names and those in the tokens file, sorted.
fn with_names<'a>(service: &EtcdService, stored: impl Iterator<Item = &'a Arc<str>>) -> Vec<String> {
    let mut all = names(service);
    all.extend(stored.map(ToString::to_string));
    all.into_iter().collect()
}

/// etcd writes the first of all keys as a zero byte.
fn as_in_etcd(mut permission: auth::Permission) -> auth::Permission {
    permission.span.key = permission.span.key.max("\0".into());
    permission
}

/// Converts and validates a permission.
fn permission(message: &Permission) -> Result<auth::Permission, Error> {
    let span = requests::span(&message.key, &message.range_end).ok();
    let span = span.filter(|span| !matches!(&span.end, End::Before(end) if *end <= span.key));
    let access = match Type::try_from(message.perm_type).map_err(|_| Error::InvalidAuthMgmt)? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    Ok(auth::Permission {
        span: span.ok_or(Error::InvalidAuthMgmt)?,
        access,
    })
}

/// The inverse of [`permission`].
pub(crate) fn message(auth::Permission { span, access }: &auth::Permission) -> Permission {
    let kind = match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    Permission {
        perm_type: kind.into(),
        key: messages::key(&span.key),
        range_end: match &span.end {
            End::Here => Bytes::new(),
            End::Before(end) => messages::key(end),
            End::Nowhere => Bytes::from_static(&[0]),
        },
    }
}
