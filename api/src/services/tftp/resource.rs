//! `TftpCluster`: a replicated TFTP server.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TftpLimits;
use super::caches::CacheLimits;
use super::http::HttpLimits;
use super::names::NameRule;
use super::sources::default_bytes_max;
use super::uploads::UploadRule;
use crate::Bytes;
use crate::resources::{ClientTls, LocalName, RestoreFrom, Scheduling, StorageSpec, resource};

resource! {
    Tftp, "TftpCluster", "tftpclusters", "tftp",
    "A TFTP server that survives its machines: running downloads go on when the leader is lost.";
    /// The wanted state of a TFTP server.
    #[kube(validation = crate::resources::cache_names())]
    #[x_kube(
        validation = crate::resources::caches_have_certificates(),
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named(),
        validation = Rule::new("!has(self.restoreFrom) || self.restoreFrom.type == 'Archive'")
            .message("`restoreFrom.type` must be 'Archive': only there, backups have the files of a TftpCluster")
    )]
    #[x_kube(validation = Rule::new("!has(self.sources) || self.sources.all(source, !has(source.directory) || \
            has(self.pod.volumeMounts) && self.pod.volumeMounts.exists(mount, \
            (source.directory.path + '/').startsWith(mount.mountPath + '/')))")
        .message("the `directory.path` of each source must be in one of `pod.volumeMounts`"))]
    pub struct TftpClusterSpec {
        /// Limits for transfers and files.
        #[serde(default)]
        pub limits: TftpLimits,
        /// ConfigMaps, volumes and web servers from which the server takes files by itself, at most 16.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 16))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub sources: Vec<TftpSource>,
        /// Which files clients may upload, at most 16 rules. Without any rule all uploads are refused.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 16))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["prefix".into()]))]
        pub uploads: Vec<UploadRule>,
        /// Rules for the names that clients ask for, at most 64. A name goes through them from the first to the last.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 64))]
        #[x_kube(merge_strategy = ListMerge::Atomic)]
        pub names: Vec<NameRule>,
        /// A file of rules as tftpd-hpa's `--map-file` takes it, in a ConfigMap. They come before those of `names`. Members
        /// follow its changes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub map_file: Option<ConfigMapKey>,
        /// Whether a name that no file has also leads to a file whose name differs in letter case only. Default: false.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub ignore_case: bool,
        /// The same files over HTTP. Without it they are not.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub http: Option<TftpHttp>,
        /// Caches near clients, an entry for each place, at most 32. They hold the server's files and are no members:
        /// they serve also while the line to the members is down.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 32))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub caches: Vec<TftpCache>,
        /// The backup with which the new server begins. It is used once; later it may be removed, but neither added nor
        /// changed. Without it the server begins without files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreFrom>,
    }
}

/// HTTP for the files of a TFTP server. The clients' Service leads to the leader, and the Service `NAME-read` to every member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TftpHttp {
    /// Port of the Services. Default: 80, or 443 with `tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<i32>,
    /// What the port does. These fields stand directly beside the others.
    #[serde(flatten)]
    pub limits: HttpLimits,
    /// The certificate, for HTTPS. Default: plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}

/// A file in a ConfigMap of the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigMapKey {
    /// The ConfigMap's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key whose value is the file.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// The caches at one place. What is not set here, such as the image, is as members have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = crate::resources::budget_fits())]
pub struct TftpCache {
    /// Name of the place, unique: 1 to 20 lowercase letters, digits or `-`. The Service `boot-cache-NAME` of a resource
    /// `boot` leads to the caches there.
    #[schemars(
        length(min = 1, max = 20),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Number of caches there, 1 to 32. Each file comes over their line once. Default: 1.
    #[serde(default = "crate::resources::one")]
    #[schemars(range(min = 1, max = 32))]
    pub replicas: i32,
    /// On which nodes they run, and how they are spread: the fields of the resource's own `scheduling`.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// What they hold, and what they may cost. These fields stand directly beside the others.
    #[serde(flatten)]
    pub limits: CacheLimits,
    /// The disk of each cache: the fields of the resource's own `storage`. The volumes of an entry that is taken out are
    /// always deleted. Default: a volume of 2Gi.
    #[serde(default)]
    pub storage: StorageSpec,
}

/// A source of files: the group's files are kept the same as the source's. A file that somebody put or
/// uploaded is never touched, even if a source has one of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'ConfigMap') == has(self.configMap)")
        .message("`configMap` must be set with type 'ConfigMap', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)")
        .message("`persistentVolumeClaim` must be set with type 'PersistentVolumeClaim', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'Directory') == has(self.directory)")
        .message("`directory` must be set with type 'Directory', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'Http') == has(self.http)")
        .message("`http` must be set with type 'Http', and may not be set otherwise")
)]
pub struct TftpSource {
    /// Name of the source, unique and stable, because files remember it: 1 to 40 lowercase letters, digits or
    /// `-`.
    #[schemars(
        length(min = 1, max = 40),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// What the source is. `ConfigMap` or `PersistentVolumeClaim`: such an object of this namespace. `Directory`: files
    /// of one of `pod.volumes`. `Http`: a web server. Details are in the field of the same name.
    #[serde(rename = "type")]
    pub type_: TftpSourceType,
    /// With type `ConfigMap`: each key of the ConfigMap is a file. The group follows its changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map: Option<ConfigMapFiles>,
    /// With type `PersistentVolumeClaim`: the files of a volume that every member can mount. It is mounted
    /// read-only, and the group follows its changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<VolumeFiles>,
    /// With type `Directory`: the files below a directory at which `pod.volumeMounts` mounts a volume, such as an NFS share.
    /// The group follows their changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectoryFiles>,
    /// With type `Http`: one file from a web server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpFile>,
}

/// What a source is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TftpSourceType {
    /// A ConfigMap of the same namespace.
    ConfigMap,
    /// A PersistentVolumeClaim of the same namespace, mounted read-only.
    PersistentVolumeClaim,
    /// A directory of one of the pods' own volumes.
    Directory,
    /// One file from a web server.
    Http,
}

/// Files that are the keys of a ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigMapFiles {
    /// The ConfigMap's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Put before each file's name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.
    #[serde(default)]
    #[schemars(length(max = 200), regex(pattern = r"^([^/\s]+(/[^/\s]+)*)?$"))]
    pub prefix: String,
}

/// Files of a volume that every member can mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeFiles {
    /// Name of the PersistentVolumeClaim.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Put before each file's name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.
    #[serde(default)]
    #[schemars(length(max = 200), regex(pattern = r"^([^/\s]+(/[^/\s]+)*)?$"))]
    pub prefix: String,
}

/// Files below a directory of the pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DirectoryFiles {
    /// The directory, at or below the `mountPath` of one of `pod.volumeMounts`.
    #[schemars(length(max = 253), regex(pattern = r"^/mnt(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$"))]
    pub path: String,
    /// Put before each file's name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.
    #[serde(default)]
    #[schemars(length(max = 200), regex(pattern = r"^([^/\s]+(/[^/\s]+)*)?$"))]
    pub prefix: String,
}

/// One file from a web server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpFile {
    /// Address of the file, `http://` or `https://`.
    #[schemars(length(min = 8, max = 2048), regex(pattern = r"^https?://[!-~]+$"))]
    pub url: String,
    /// SHA-256 of the file's bytes, 64 hexadecimal digits. Other bytes are refused.
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-fA-F]{64}$"))]
    pub sha256: String,
    /// The name by which clients ask for the file, without a leading slash.
    #[schemars(length(min = 1, max = 500), regex(pattern = r"^[^/\s]+(/[^/\s]+)*$"))]
    pub path: String,
    /// Size of the largest file that is taken. Default: 1Gi.
    #[serde(default = "default_bytes_max")]
    pub bytes_max: Bytes,
    /// A ConfigMap with `ca.crt`: the CAs that may have signed the server's certificate. Default: the public CAs
    /// of the members' image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map_ref: Option<LocalName>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_resource_has_every_default() {
        let spec: TftpClusterSpec = serde_json::from_str("{}").unwrap();
        assert_eq!(spec.group.replicas, 3);
        assert_eq!(spec.group.storage.size.0, "2Gi");
        assert_eq!(spec.limits, TftpLimits::default());
    }
}
