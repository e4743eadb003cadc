//! Users and roles, as etcd stores them (`authpb/auth.proto`, `storage/schema/auth.go`).
//!
//! ```text
//! bucket     key           value
//! auth       authEnabled   one byte: 1 or 0
//! auth       authRevision  u64, big endian
//! authUsers  name          User
//! authRoles  name          Role
//! ```

use std::io::{Read, Seek};

use bytes::Bytes;
use prost::Message as _;

use crate::snapshot::Error;
use crate::snapshot::bolt::{Database, Entry as StoredEntry};
use crate::snapshot::records::message;
use crate::snapshot::tree::{Entry, Value};
use crate::snapshot::write::plain;

/// The users and roles of an etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users {
    /// Whether clients must authenticate (`etcdctl auth enable`).
    pub is_enabled: bool,
    /// Starts at 1, and grows with each change of users or roles.
    pub revision: u64,
    /// The users, sorted by name.
    pub users: Vec<User>,
    /// The roles, sorted by name.
    pub roles: Vec<Role>,
}

/// `authpb.User`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct User {
    /// The user's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// The bcrypt hash of the password.
    #[prost(bytes = "bytes", tag = "2")]
    pub password: Bytes,
    /// The names of the user's roles, sorted.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    /// Missing for users that etcd 3.3 created.
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
}

/// `authpb.UserAddOptions`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UserOptions {
    /// Whether the user authenticates only by a client certificate.
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

/// `authpb.Role`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Role {
    /// The role's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// The role's permissions, sorted by key.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// `authpb.Permission`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Permission {
    /// 0 to read, 1 to write, 2 for both.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// The first key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The key after the last one. Empty for a single key, and a zero byte for no upper bound.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

impl Users {
    pub(crate) fn read(database: &mut Database<impl Read + Seek>) -> Result<Self, Error> {
        let mut all = Self::default();
        each(database, "auth", |entry| {
            all.is_enabled |= entry.key == "authEnabled" && entry.value[..] == [1];
            if let (b"authRevision", Ok(bytes)) = (&entry.key[..], entry.value[..].try_into()) {
                all.revision = u64::from_be_bytes(bytes);
            }
            Ok(())
        })?;
        each(database, "authUsers", |entry| {
            message(entry.value, entry.offset).map(|user| all.users.push(user))
        })?;
        each(database, "authRoles", |entry| {
            message(entry.value, entry.offset).map(|role| all.roles.push(role))
        })?;
        Ok(all)
    }

    /// The buckets `auth`, `authRoles` and `authUsers`.
    pub(crate) fn buckets(&self) -> [Value; 3] {
        let settings: Vec<Entry> = match self.revision > 1 {
            true => vec![
                plain(b"authEnabled", vec![self.is_enabled.into()]),
                plain(b"authRevision", self.revision.to_be_bytes().into()),
            ],
            false => Vec::new(),
        };
        let roles = self
            .roles
            .iter()
            .map(|role| plain(&role.name, role.encode_to_vec()));
        let users = self
            .users
            .iter()
            .map(|user| plain(&user.name, user.encode_to_vec()));
        [settings, roles.collect(), users.collect()].map(Value::Inline)
    }
}

/// Visits the entries of a bucket, if it exists.
fn each(
    database: &mut Database<impl Read + Seek>,
    name: &'static str,
    visit: impl FnMut(StoredEntry) -> Result<(), Error>,
) -> Result<(), Error> {
    match database.bucket(name) {
        Err(Error::NotEtcd { .. }) => Ok(()),
        bucket => database.each(bucket?, visit),
    }
}
