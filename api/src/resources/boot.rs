//! `BootProfile` and `BootDevice`: what machines boot from a `TftpCluster`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::LocalName;
use super::record::{RecordStatus, cluster_stays, name_fits};

/// What machines boot: a kernel with its initrds and command line, or an iPXE script, and attached files. The group
/// downloads each URL once. Machines keep getting the former version until it has all files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "BootProfile",
    plural = "bootprofiles",
    category = "quorate",
    namespaced,
    status = "RecordStatus",
    derive = "PartialEq",
    doc = "What machines boot from a TFTP server.",
    validation = name_fits(),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster.name"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].message", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(
    validation = cluster_stays(),
    validation = Rule::new("has(self.kernel) != has(self.script)").message("set either `kernel` or `script`"),
    validation = Rule::new("has(self.kernel) || !has(self.initrds) && !has(self.cmdline)")
        .message("`initrds` and `cmdline` need `kernel`")
)]
#[non_exhaustive]
pub struct BootProfileSpec {
    /// The `TftpCluster` of this namespace. Immutable.
    pub cluster: LocalName,
    /// The kernel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel: Option<BootDownload>,
    /// The initrds, in order, at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub initrds: Vec<BootDownload>,
    /// The kernel's command line. It is a template if it contains `{{` or `{%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16_384))]
    pub cmdline: Option<String>,
    /// The text of an iPXE script, instead of a kernel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 262_144), regex(pattern = r"^#![ig]pxe"))]
    pub script: Option<String>,
    /// Attached files, such as a kickstart file, at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub files: Vec<BootFile>,
    /// Whether the profile installs a system. A device then boots it only with `once: true` or `everyBoot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installs: Option<bool>,
}

/// A file on a web server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BootDownload {
    /// URL of the file, `http://` or `https://`.
    #[schemars(length(min = 8, max = 2048), regex(pattern = r"^https?://[!-~]+$"))]
    pub url: String,
    /// SHA-256 of the file, 64 hex digits. A download that does not match is rejected.
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-fA-F]{64}$"))]
    pub sha256: String,
}

/// A file that is attached to a profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.content) != has(self.download)").message("set either `content` or `download`"))]
#[non_exhaustive]
pub struct BootFile {
    /// The file's name below `profile_url`. `NAME.j2` is a template, which each device gets as `NAME`.
    #[schemars(
        length(min = 1, max = 140),
        regex(pattern = r"^[_A-Za-z0-9][-._A-Za-z0-9]*(/[_A-Za-z0-9][-._A-Za-z0-9]*)*$")
    )]
    pub name: String,
    /// The file's text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 262_144))]
    pub content: Option<String>,
    /// Where the group downloads the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub download: Option<BootDownload>,
}

/// One machine, and what it boots. The device named `default` stands for all machines without a record. Deleting the
/// resource sends the machine to its local disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "BootDevice",
    plural = "bootdevices",
    category = "quorate",
    namespaced,
    status = "BootDeviceStatus",
    derive = "PartialEq",
    doc = "A machine that boots from a TFTP server.",
    validation = name_fits(),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster.name"),
    validation = Rule::new("(self.metadata.name == 'default') != (has(self.spec.macs) || has(self.spec.uuid) || has(self.spec.serial))")
        .message("set `macs`, `uuid` or `serial`, except on the device named `default`"),
    printcolumn(name = "Profile", type_ = "string", json_path = ".status.boots"),
    printcolumn(name = "Stage", type_ = "string", json_path = ".status.stage"),
    printcolumn(name = "Last boot", type_ = "date", json_path = ".status.lastBoot"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].message", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(
    validation = cluster_stays(),
    validation = Rule::new("self.profile in ['local', 'raspberry-pi'] ? !has(self.once) || !self.once : has(self.once)")
        .message("a profile needs `once: true` or `once: false`, and 'local' and 'raspberry-pi' cannot boot once")
)]
#[non_exhaustive]
pub struct BootDeviceSpec {
    /// The `TftpCluster` of this namespace. Immutable.
    pub cluster: LocalName,
    /// The MAC addresses of all ports from which the machine may boot, 1 to 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(
            length(max = 17),
            regex(pattern = r"^([0-9a-fA-F]{2}[-:.]?){5}[0-9a-fA-F]{2}$")
        )
    )]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub macs: Vec<String>,
    /// The machine's SMBIOS UUID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 36),
        regex(pattern = r"^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$")
    )]
    pub uuid: Option<String>,
    /// The machine's SMBIOS serial number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub serial: Option<String>,
    /// Values for the profile's templates, at most 128, with 8 KiB in all.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 128, "additionalProperties" = {"type": "string", "maxLength": 8192}))]
    pub variables: BTreeMap<String, String>,
    /// What the machine boots: the name of a profile, `local` for its disk, or `raspberry-pi`.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9][-._A-Za-z0-9]*$"))]
    pub profile: String,
    /// Whether the machine boots the profile a single time, as for an installation, and its local disk from then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub once: Option<bool>,
    /// With `once`: the number of the installation. Each number boots at most once, so raise it to install again.
    /// Default: 1.
    #[serde(default = "crate::resources::one")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub installation: i32,
    /// With `once`: the deadline of the installation, such as `2027-01-31T18:00:00Z`. No group starts it later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub install_before: Option<Time>,
    /// With `once: false`: confirms that the machine is to boot a profile that installs, every time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_boot: Option<bool>,
}

/// What the group knows of a machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BootDeviceStatus {
    /// The conditions.
    #[serde(flatten)]
    pub record: RecordStatus,
    /// What the machine boots now, in words, such as `local, after debian (once)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub boots: Option<String>,
    /// How far its latest boot has come: `offered`, `loading`, `started`, `local`, `failed` or `conflict`. `waiting`
    /// while its installation waits for an administrator, and `expired` after its deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub stage: Option<String>,
    /// When the machine last booted from the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_boot: Option<Time>,
    /// The highest `installation` that a group has been given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installation: Option<i32>,
}
