//! etcd's errors, with its exact messages. Clients compare both the gRPC code and the text.

use std::fmt;

use tonic::{Code, Status};

/// Defines [`Error`] from a table of gRPC codes, variants and messages.
macro_rules! errors {
    ($($code:ident { $($name:ident: $text:literal,)+ })+) => {
        /// An error of etcd's API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Error {
            $($(#[doc = concat!("`", $text, "`")] $name,)+)+
        }

        impl Error {
            /// All errors.
            pub const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// The gRPC status code.
            pub const fn code(self) -> Code {
                match self {
                    $($(Self::$name)|+ => Code::$code,)+
                }
            }

            /// The message that clients receive.
            pub const fn text(self) -> &'static str {
                match self {
                    $($(Self::$name => $text,)+)+
                }
            }
        }
    };
}

errors! {
    InvalidArgument {
        EmptyKey: "etcdserver: key is not provided",
        KeyNotFound: "etcdserver: key not found",
        ValueProvided: "etcdserver: value is provided",
        LeaseProvided: "etcdserver: lease is provided",
        TooManyOps: "etcdserver: too many operations in txn request",
        DuplicateKey: "etcdserver: duplicate key given in txn request",
        InvalidClientApiVersion: "etcdserver: invalid client api version",
        InvalidSortOption: "etcdserver: invalid sort option",
        MemberBadUrls: "etcdserver: given member URLs are invalid",
        RequestTooLarge: "etcdserver: request is too large",
        UserEmpty: "etcdserver: user name is empty",
        RoleEmpty: "etcdserver: role name is empty",
        AuthFailed: "etcdserver: authentication failed, invalid user ID or password",
        PermissionNotGiven: "etcdserver: permission not given",
        InvalidAuthMgmt: "etcdserver: invalid auth management",
        AuthOldRevision: "etcdserver: revision of auth store is old",
        WrongDowngradeVersionFormat: "etcdserver: wrong downgrade target version format",
        InvalidDowngradeTargetVersion: "etcdserver: invalid downgrade target version",
    }
    OutOfRange {
        Compacted: "etcdserver: mvcc: required revision has been compacted",
        FutureRev: "etcdserver: mvcc: required revision is a future revision",
        LeaseTtlTooLarge: "etcdserver: too large lease TTL",
    }
    ResourceExhausted {
        NoSpace: "etcdserver: mvcc: database space exceeded",
        RequestTooManyRequests: "etcdserver: too many requests",
    }
    NotFound {
        LeaseNotFound: "etcdserver: requested lease not found",
        MemberNotFound: "etcdserver: member not found",
    }
    FailedPrecondition {
        LeaseExist: "etcdserver: lease already exists",
        MemberExist: "etcdserver: member ID already exist",
        PeerUrlExist: "etcdserver: Peer URLs already exists",
        MemberNotEnoughStarted: "etcdserver: re-configuration failed due to not enough started members",
        MemberNotLearner: "etcdserver: can only promote a learner member",
        LearnerNotReady: "etcdserver: can only promote a learner member which is in sync with leader",
        TooManyLearners: "etcdserver: too many learner members in cluster",
        ClusterIdMismatch: "etcdserver: cluster ID mismatch",
        RootUserNotExist: "etcdserver: root user does not exist",
        RootRoleNotExist: "etcdserver: root user does not have root role",
        UserAlreadyExist: "etcdserver: user name already exists",
        UserNotFound: "etcdserver: user name not found",
        RoleAlreadyExist: "etcdserver: role name already exists",
        RoleNotFound: "etcdserver: role name not found",
        RoleNotGranted: "etcdserver: role is not granted to the user",
        PermissionNotGranted: "etcdserver: permission is not granted to the role",
        AuthNotEnabled: "etcdserver: authentication is not enabled",
        NotLeader: "etcdserver: not leader",
        NotCapable: "etcdserver: not capable",
        NotSupportedForLearner: "etcdserver: rpc not supported for learner",
        BadLeaderTransferee: "etcdserver: bad leader transferee",
        ClusterVersionUnavailable: "etcdserver: cluster version not found during downgrade",
        DowngradeInProcess: "etcdserver: cluster has a downgrade job in progress",
        NoInflightDowngrade: "etcdserver: no inflight downgrade job",
    }
    Cancelled {
        WatchCanceled: "etcdserver: watch canceled",
        Canceled: "etcdserver: request canceled",
    }
    PermissionDenied {
        PermissionDenied: "etcdserver: permission denied",
    }
    Unauthenticated {
        InvalidAuthToken: "etcdserver: invalid auth token",
    }
    Unavailable {
        NoLeader: "etcdserver: no leader",
        LeaderChanged: "etcdserver: leader changed",
        Stopped: "etcdserver: server stopped",
        NoConnection: "there is no connection available",
        Timeout: "etcdserver: request timed out",
        TimeoutDueToLeaderFail: "etcdserver: request timed out, possibly due to previous leader failure",
        TimeoutDueToConnectionLost: "etcdserver: request timed out, possibly due to connection lost",
        TimeoutWaitAppliedIndex: "etcdserver: request timed out, waiting for the applied index took too long",
        Unhealthy: "etcdserver: unhealthy cluster",
    }
    DataLoss {
        Corrupt: "etcdserver: corrupt cluster",
    }
    DeadlineExceeded {
        DeadlineExceeded: "etcdserver: context deadline exceeded",
    }
}

impl fmt::Display for Error {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        text.write_str(self.text())
    }
}

impl std::error::Error for Error {}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Self::new(error.code(), error.text())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Clients identify an error by its text alone.
    #[test]
    fn no_two_errors_have_the_same_text() {
        let texts: BTreeSet<_> = Error::ALL.iter().map(|error| error.text()).collect();
        assert_eq!(texts.len(), Error::ALL.len());
    }

    #[test]
    fn errors_become_refusals_of_grpc() {
        let status = Status::from(Error::Compacted);
        assert_eq!(status.code(), Code::OutOfRange);
        assert_eq!(
            status.message(),
            "etcdserver: mvcc: required revision has been compacted"
        );
    }
}
