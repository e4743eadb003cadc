//! The methods of the API, and their HTTP paths.

use crate::json::{Field, Message};
use crate::{etcdserverpb, v3electionpb, v3lockpb};

/// Defines [`Method`] from a table of services, methods and HTTP paths.
macro_rules! methods {
    ($($package:ident $service:literal {
        $($name:ident($request:ident) -> $response:ident: $($path:literal)|+;)+
    })+) => {
        /// A method of the API, named as in gRPC.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Method {
            $($(
                #[doc = concat!("`", stringify!($package), ".", $service, "/", stringify!($name), "`")]
                $name,
            )+)+
        }

        impl Method {
            /// All methods.
            pub const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// The method that a POST to this HTTP path calls.
            pub fn of_path(path: &str) -> Option<Self> {
                match path {
                    $($($($path)|+ => Some(Self::$name),)+)+
                    _ => None,
                }
            }

            /// The method's gRPC path.
            pub const fn grpc_path(self) -> &'static str {
                match self {
                    $($(Self::$name => {
                        concat!("/", stringify!($package), ".", $service, "/", stringify!($name))
                    })+)+
                }
            }

            /// The fields of a request, for [`json::to_protobuf`](crate::json::to_protobuf).
            pub fn request(self) -> &'static [Field] {
                match self {
                    $($(Self::$name => $package::$request::fields(),)+)+
                }
            }

            /// The fields of a response, for [`json::from_protobuf`](crate::json::from_protobuf).
            pub fn response(self) -> &'static [Field] {
                match self {
                    $($(Self::$name => $package::$response::fields(),)+)+
                }
            }
        }
    };
}

methods! {
    etcdserverpb "KV" {
        Range(RangeRequest) -> RangeResponse: "/v3/kv/range";
        Put(PutRequest) -> PutResponse: "/v3/kv/put";
        DeleteRange(DeleteRangeRequest) -> DeleteRangeResponse: "/v3/kv/deleterange";
        Txn(TxnRequest) -> TxnResponse: "/v3/kv/txn";
        Compact(CompactionRequest) -> CompactionResponse: "/v3/kv/compaction";
    }
    etcdserverpb "Watch" {
        Watch(WatchRequest) -> WatchResponse: "/v3/watch";
    }
    etcdserverpb "Lease" {
        LeaseGrant(LeaseGrantRequest) -> LeaseGrantResponse: "/v3/lease/grant";
        LeaseRevoke(LeaseRevokeRequest) -> LeaseRevokeResponse: "/v3/lease/revoke" | "/v3/kv/lease/revoke";
        LeaseKeepAlive(LeaseKeepAliveRequest) -> LeaseKeepAliveResponse: "/v3/lease/keepalive";
        LeaseTimeToLive(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse: "/v3/lease/timetolive" | "/v3/kv/lease/timetolive";
        LeaseLeases(LeaseLeasesRequest) -> LeaseLeasesResponse: "/v3/lease/leases" | "/v3/kv/lease/leases";
    }
    etcdserverpb "Cluster" {
        MemberAdd(MemberAddRequest) -> MemberAddResponse: "/v3/cluster/member/add";
        MemberRemove(MemberRemoveRequest) -> MemberRemoveResponse: "/v3/cluster/member/remove";
        MemberUpdate(MemberUpdateRequest) -> MemberUpdateResponse: "/v3/cluster/member/update";
        MemberList(MemberListRequest) -> MemberListResponse: "/v3/cluster/member/list";
        MemberPromote(MemberPromoteRequest) -> MemberPromoteResponse: "/v3/cluster/member/promote";
    }
    etcdserverpb "Maintenance" {
        Alarm(AlarmRequest) -> AlarmResponse: "/v3/maintenance/alarm";
        Status(StatusRequest) -> StatusResponse: "/v3/maintenance/status";
        Defragment(DefragmentRequest) -> DefragmentResponse: "/v3/maintenance/defragment";
        Hash(HashRequest) -> HashResponse: "/v3/maintenance/hash";
        HashKV(HashKvRequest) -> HashKvResponse: "/v3/maintenance/hashkv";
        Snapshot(SnapshotRequest) -> SnapshotResponse: "/v3/maintenance/snapshot";
        MoveLeader(MoveLeaderRequest) -> MoveLeaderResponse: "/v3/maintenance/transfer-leadership";
        Downgrade(DowngradeRequest) -> DowngradeResponse: "/v3/maintenance/downgrade";
    }
    etcdserverpb "Auth" {
        AuthEnable(AuthEnableRequest) -> AuthEnableResponse: "/v3/auth/enable";
        AuthDisable(AuthDisableRequest) -> AuthDisableResponse: "/v3/auth/disable";
        AuthStatus(AuthStatusRequest) -> AuthStatusResponse: "/v3/auth/status";
        Authenticate(AuthenticateRequest) -> AuthenticateResponse: "/v3/auth/authenticate";
        UserAdd(AuthUserAddRequest) -> AuthUserAddResponse: "/v3/auth/user/add";
        UserGet(AuthUserGetRequest) -> AuthUserGetResponse: "/v3/auth/user/get";
        UserList(AuthUserListRequest) -> AuthUserListResponse: "/v3/auth/user/list";
        UserDelete(AuthUserDeleteRequest) -> AuthUserDeleteResponse: "/v3/auth/user/delete";
        UserChangePassword(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse: "/v3/auth/user/changepw";
        UserGrantRole(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse: "/v3/auth/user/grant";
        UserRevokeRole(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse: "/v3/auth/user/revoke";
        RoleAdd(AuthRoleAddRequest) -> AuthRoleAddResponse: "/v3/auth/role/add";
        RoleGet(AuthRoleGetRequest) -> AuthRoleGetResponse: "/v3/auth/role/get";
        RoleList(AuthRoleListRequest) -> AuthRoleListResponse: "/v3/auth/role/list";
        RoleDelete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse: "/v3/auth/role/delete";
        RoleGrantPermission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse: "/v3/auth/role/grant";
        RoleRevokePermission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse: "/v3/auth/role/revoke";
    }
    v3lockpb "Lock" {
        Lock(LockRequest) -> LockResponse: "/v3/lock/lock";
        Unlock(UnlockRequest) -> UnlockResponse: "/v3/lock/unlock";
    }
    v3electionpb "Election" {
        Campaign(CampaignRequest) -> CampaignResponse: "/v3/election/campaign";
        Proclaim(ProclaimRequest) -> ProclaimResponse: "/v3/election/proclaim";
        Leader(LeaderRequest) -> LeaderResponse: "/v3/election/leader";
        Observe(LeaderRequest) -> LeaderResponse: "/v3/election/observe";
        Resign(ResignRequest) -> ResignResponse: "/v3/election/resign";
    }
}

impl Method {
    /// Whether the client sends a stream of requests.
    pub const fn streams_requests(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive)
    }

    /// Whether the server sends a stream of responses. Over HTTP, each is on [its own
    /// line](crate::gateway::result_line).
    pub const fn streams_responses(self) -> bool {
        self.streams_requests() || matches!(self, Self::Snapshot | Self::Observe)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each method in the `.proto` files: its gRPC path, and whether requests and responses are streamed.
    fn described() -> Vec<(String, bool, bool)> {
        let mut found = Vec::new();
        for description in [
            include_str!("../proto/etcd.proto"),
            include_str!("../proto/lock.proto"),
            include_str!("../proto/election.proto"),
        ] {
            let (mut package, mut service) = ("", "");
            for line in description.lines() {
                let words: Vec<_> = line
                    .split([' ', '(', ';'])
                    .filter(|word| !word.is_empty())
                    .collect();
                match *words {
                    ["package", name] => package = name,
                    ["service", name, "{"] => service = name,
                    ["rpc", name, ..] => {
                        let (request, response) = line.split_once("returns").unwrap();
                        let path = format!("/{package}.{service}/{name}");
                        found.push((path, request.contains("(stream "), response.contains("(stream ")));
                    }
                    _ => {}
                }
            }
        }
        found
    }

    #[test]
    fn each_described_method_is_here() {
        let methods = Method::ALL.iter().map(|method| {
            let path = method.grpc_path().to_owned();
            (path, method.streams_requests(), method.streams_responses())
        });
        assert_eq!(methods.collect::<Vec<_>>(), described());
    }

    #[test]
    fn paths_call_methods() {
        for (path, method) in [
            ("/v3/kv/range", Some(Method::Range)),
            ("/v3/lease/revoke", Some(Method::LeaseRevoke)),
            ("/v3/kv/lease/revoke", Some(Method::LeaseRevoke)),
            ("/v3/maintenance/transfer-leadership", Some(Method::MoveLeader)),
            ("/v3/kv/range/", None),
            ("/v3beta/kv/range", None),
        ] {
            assert_eq!(Method::of_path(path), method, "{path}");
        }
    }
}
