//! `TftpCluster`: a replicated TFTP server.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TftpOptions;
use super::caches::CacheLimits;
use super::http::HttpPortOptions;
use super::names::NameRule;
use super::proxy_dhcp::ProxyDhcp;
use super::sources::default_bytes_max;
use super::uploads::UploadRule;
use crate::Bytes;
use crate::resources::{
    ClientTls, LocalName, RestoreSpec, SchedulingSpec, SecretKeyRef, StorageSpec, resource,
};

resource! {
    Tftp, "TftpCluster", "tftpclusters", "tftp",
    "A highly available TFTP server: running downloads continue after a failover.";
    /// The desired state of a TFTP server.
    #[kube(validation = crate::resources::cache_names())]
    #[x_kube(
        validation = crate::resources::caches_have_certificates(),
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named(),
        validation = Rule::new("!has(self.proxyDhcp) || has(self.service.addresses) && \
                self.service.addresses.exists(address, !address.contains(':'))")
            .message("`proxyDhcp` needs an IPv4 address in `service.addresses`: DHCP broadcasts do not pass a Service"),
        validation = Rule::new("!has(self.restoreFrom) || self.restoreFrom.type == 'Archive'")
            .message("`restoreFrom.type` must be 'Archive': only archived backups contain the files of a TftpCluster")
    )]
    #[x_kube(validation = Rule::new("!has(self.sources) || self.sources.all(source, !has(source.directory) || \
            has(self.pod.volumeMounts) && self.pod.volumeMounts.exists(mount, \
            (source.directory.path + '/').startsWith(mount.mountPath + '/')))")
        .message("the `directory.path` of each source must be in one of `pod.volumeMounts`"))]
    pub struct TftpClusterSpec {
        /// Limits for transfers and files.
        #[serde(default)]
        pub limits: TftpOptions,
        /// ConfigMaps, volumes and web servers from which the server syncs files, at most 16.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 16))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub sources: Vec<TftpSource>,
        /// Which files clients may upload, at most 16 rules. Without any rule all uploads are refused.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 16))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["prefix".into()]))]
        pub uploads: Vec<UploadRule>,
        /// Rules that rewrite or refuse requested file names, at most 64. They apply in order.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 64))]
        #[x_kube(merge_strategy = ListMerge::Atomic)]
        pub names: Vec<NameRule>,
        /// A remap file in the format of tftpd-hpa's `--map-file`, in a ConfigMap. Its rules apply before those of
        /// `names`. Members reload it when it changes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub map_file: Option<ConfigMapKey>,
        /// Whether to fall back to a case-insensitive match if no file has the exact name. Default: false.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub ignore_case: bool,
        /// Also serve the files over HTTP. Disabled if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub http: Option<TftpHttpSpec>,
        /// Tell network boot clients where to boot from, beside the site's DHCP server. It needs an IPv4 address in
        /// `service.addresses`. Disabled if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub proxy_dhcp: Option<ProxyDhcp>,
        /// Edge caches, one entry per site, at most 32. They replicate the server's files but are not members, and keep
        /// serving while the WAN link to the members is down.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 32))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub caches: Vec<TftpCacheSpec>,
        /// The backup to restore the new server from. It is used once, at bootstrap; later it may be removed, but not
        /// added or changed. If unset, the server starts without files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreSpec>,
    }
}

/// Serves the files over HTTP. The client Service routes to the leader, and the Service `NAME-read` to every member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TftpHttpSpec {
    /// Port of the Services. Default: 80, or 443 with `tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<i32>,
    /// Options of the port. Flattened into this struct.
    #[serde(flatten)]
    pub limits: HttpPortOptions,
    /// The certificate, for HTTPS. Default: plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// A Secret whose key `users` has a line `NAME:PASSWORD` for each user that the `users` of a name rule can admit.
    /// Changes need no restart. Default: no client can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users_secret_ref: Option<SecretKeyRef>,
    /// Whether a password is taken only over HTTPS. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passwords_need_tls: Option<bool>,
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

/// The edge caches at one site. Other settings, such as the image, are inherited from the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = crate::resources::budget_fits())]
#[non_exhaustive]
pub struct TftpCacheSpec {
    /// Unique name of the site: 1 to 20 lowercase letters, digits or `-`. For a resource `boot`, the Service
    /// `boot-cache-NAME` routes to the site's caches.
    #[schemars(
        length(min = 1, max = 20),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Number of edge caches at the site, 1 to 32. They share downloads, so each file crosses the WAN link once.
    /// Default: 1.
    #[serde(default = "crate::resources::one")]
    #[schemars(range(min = 1, max = 32))]
    pub replicas: i32,
    /// Scheduling of the caches' pods, with the same fields as `spec.scheduling`.
    #[serde(default)]
    pub scheduling: SchedulingSpec,
    /// What to cache, and limits on disk and bandwidth. Flattened into this struct.
    #[serde(flatten)]
    pub limits: CacheLimits,
    /// The disk of each cache, with the same fields as `spec.storage`. Removing an entry always deletes its volumes.
    /// Default: a volume of 2Gi.
    #[serde(default)]
    #[x_kube(validation = crate::resources::cache_class_stays())]
    pub storage: StorageSpec,
}

/// A file source: a ConfigMap, volume or URL from which the group syncs files. Syncing never changes a file that an
/// administrator stored or a client uploaded, even if the source has a file of the same name.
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
    /// Name of the source: 1 to 40 lowercase letters, digits or `-`. It must be unique and stable, because each file
    /// records its source by name.
    #[schemars(
        length(min = 1, max = 40),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Type of the source. `ConfigMap` or `PersistentVolumeClaim`: such an object in this namespace. `Directory`: files
    /// in one of `pod.volumes`. `Http`: a web server. Details go in the field of the same name.
    #[serde(rename = "type")]
    pub type_: TftpSourceType,
    /// With type `ConfigMap`: each key of the ConfigMap is a file. The group watches it for changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map: Option<ConfigMapFiles>,
    /// With type `PersistentVolumeClaim`: the files of a volume that every member can mount. It is mounted read-only,
    /// and the group watches it for changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<VolumeFiles>,
    /// With type `Directory`: the files below a directory at which `pod.volumeMounts` mounts a volume, such as an NFS
    /// share. The group watches it for changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectoryFiles>,
    /// With type `Http`: one file from a web server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpFile>,
}

/// The type of a file source.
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
    /// Directory prefix for the file names, without a slash at either end: `pxe` gives `pxe/NAME`. Default: none.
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
    /// Directory prefix for the file names, without a slash at either end: `pxe` gives `pxe/NAME`. Default: none.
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
    /// Directory prefix for the file names, without a slash at either end: `pxe` gives `pxe/NAME`. Default: none.
    #[serde(default)]
    #[schemars(length(max = 200), regex(pattern = r"^([^/\s]+(/[^/\s]+)*)?$"))]
    pub prefix: String,
}

/// One file from a web server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpFile {
    /// URL of the file, `http://` or `https://`.
    #[schemars(length(min = 8, max = 2048), regex(pattern = r"^https?://[!-~]+$"))]
    pub url: String,
    /// Expected SHA-256 of the file, 64 hex digits. A download that does not match is rejected.
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-fA-F]{64}$"))]
    pub sha256: String,
    /// The name that clients request, without a leading slash.
    #[schemars(length(min = 1, max = 500), regex(pattern = r"^[^/\s]+(/[^/\s]+)*$"))]
    pub path: String,
    /// Maximum size of the download. Default: 1Gi.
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
        assert_eq!(spec.limits, TftpOptions::default());
    }
}
