//! The `Auth` service, read-only. Each name in the tokens file appears as a user with a role of the same name.

use std::sync::Arc;

use etcd_api::Error;
use etcd_api::etcdserverpb::auth_server::Auth;
use etcd_api::etcdserverpb::permission::Type;
use etcd_api::etcdserverpb::*;
use kv_requests::access::{Level, Tokens};
use kv_store::etcd::after_prefix;
use tonic::{Request, Response, Status};

use crate::service::{EtcdCaller, EtcdService};

/// The error for calls that would change users or roles.
const IN_THE_FILE: &str = "users and roles are defined in the tokens file: edit that file to change them";

fn unchangeable<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented(IN_THE_FILE))
}

#[tonic::async_trait]
impl Auth for EtcdService {
    async fn auth_enable(
        &self,
        _: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        unchangeable()
    }

    async fn auth_disable(
        &self,
        _: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        unchangeable()
    }

    async fn auth_status(
        &self,
        _: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        Ok(Response::new(AuthStatusResponse {
            header: Some(self.header_now()),
            enabled: self.handles.authenticator.tokens(|_| ()).is_some(),
            auth_revision: 1,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let AuthenticateRequest { name, password } = request.into_inner();
        match self
            .handles
            .authenticator
            .tokens(|tokens| tokens.has(&name, &password))
        {
            None => return Err(Error::AuthNotEnabled.into()),
            Some(false) => return Err(Error::AuthFailed.into()),
            Some(true) => {}
        }
        Ok(Response::new(AuthenticateResponse {
            header: Some(self.header_now()),
            token: password,
        }))
    }

    async fn user_add(
        &self,
        _: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        unchangeable()
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let caller = self.caller(request.metadata())?;
        let name = request.into_inner().name;
        check(&caller, &name)?;
        if !names(self).contains(&name) {
            return Err(Error::UserNotFound.into());
        }
        Ok(Response::new(AuthUserGetResponse {
            header: Some(self.header_now()),
            roles: vec![name],
        }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        check(&self.caller(request.metadata())?, "")?;
        Ok(Response::new(AuthUserListResponse {
            header: Some(self.header_now()),
            users: names(self),
        }))
    }

    async fn user_delete(
        &self,
        _: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        unchangeable()
    }

    async fn user_change_password(
        &self,
        _: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        unchangeable()
    }

    async fn user_grant_role(
        &self,
        _: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        unchangeable()
    }

    async fn user_revoke_role(
        &self,
        _: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        unchangeable()
    }

    async fn role_add(
        &self,
        _: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        unchangeable()
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let caller = self.caller(request.metadata())?;
        let name = request.into_inner().role;
        check(&caller, &name)?;
        let rules = self.handles.authenticator.tokens(|tokens| tokens.rules(&name));
        let rules = rules.unwrap_or_default();
        if rules.is_empty() {
            return Err(Error::RoleNotFound.into());
        }
        let permission = |(level, prefix): (Level, Arc<str>)| {
            let kind = match level {
                Level::Read => Type::Read,
                Level::Write | Level::Admin => Type::Readwrite,
            };
            let (key, range_end) = range_of(prefix.as_bytes());
            Permission {
                perm_type: kind.into(),
                key: key.into(),
                range_end: range_end.into(),
            }
        };
        Ok(Response::new(AuthRoleGetResponse {
            header: Some(self.header_now()),
            perm: rules.into_iter().map(permission).collect(),
        }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        check(&self.caller(request.metadata())?, "")?;
        Ok(Response::new(AuthRoleListResponse {
            header: Some(self.header_now()),
            roles: names(self),
        }))
    }

    async fn role_delete(
        &self,
        _: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        unchangeable()
    }

    async fn role_grant_permission(
        &self,
        _: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        unchangeable()
    }

    async fn role_revoke_permission(
        &self,
        _: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        unchangeable()
    }
}

/// The names in the tokens file.
fn names(service: &EtcdService) -> Vec<String> {
    let names = service.handles.authenticator.tokens(Tokens::names);
    names.into_iter().flatten().collect()
}

/// As in etcd, a client may see only its own user and role unless it is an administrator.
fn check(caller: &EtcdCaller, name: &str) -> Result<(), Error> {
    match caller.grant.name() == Some(name) || caller.grant.allows(Level::Admin, "") {
        true => Ok(()),
        false => Err(Error::PermissionDenied),
    }
}

/// A prefix as an etcd key range: the first key and the exclusive end.
fn range_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let first = if prefix.is_empty() { &b"\0"[..] } else { prefix };
    (first.to_vec(), after_prefix(prefix).unwrap_or_else(|| vec![0]))
}
