//! The custom resources of `quorate.dev/v1alpha1`: what people ask for, and what the operator answers.
//!
//! Types only. Their schemas, with the rules that the API server itself checks (CEL), are generated from here
//! into `crds/` by `quorate-operator crds`. They keep the API conventions of Kubernetes: no unsigned number,
//! no float, durations in `...Seconds`, every list and text bounded, unions with a `type`.
//!
//! What is here is common to all kinds. A service's own resource and options stand in `services/NAME.rs`.
//! A field of a resource and the field of the [agent's configuration](crate::config) that it becomes have one
//! name.

mod backup;
mod caches;
mod group;
mod kind;
mod network_policy;
mod pods;
mod quantity;
mod restore;
mod scheduling;
mod service;
mod status;
mod storage;
mod tls;
mod upgrade;

pub use crate::config::{Durability, LogFormat, Timing};
pub use crate::services::KINDS;
pub use crate::services::adc::resource::{AdcHub, AdcHubSpec, AdcRegisteredUsers};
pub use crate::services::kv::resource::{KvCache, KvCluster, KvClusterSpec, KvTokens};
pub use crate::services::tftp::resource::{
    ConfigMapFiles, ConfigMapKey, DirectoryFiles, HttpFile, TftpCache, TftpCluster, TftpClusterSpec,
    TftpHttp, TftpSource, TftpSourceType, VolumeFiles,
};
pub(crate) use backup::archive_is_named;
pub use backup::{
    ArchiveType, BackupArchive, BackupKeep, BackupOf, BackupSpec, BackupState, BackupStatus, BackupTrial,
    GroupKind, QuorateBackup, QuorateBackupSpec, S3Archive, VolumeArchive,
};
pub(crate) use caches::{budget_fits, cache_names, caches_have_certificates, one};
pub use group::{GroupSpec, ImagePullPolicy, LocalName, Resources};
pub use kind::Kind;
pub(crate) use kind::resource;
pub use network_policy::NetworkPolicySpec;
pub use pods::{
    EnvVar, InheritedMetadata, PodDisruptionBudgetSpec, PodMonitorSpec, PodPart, PodSecurityContext, PodSpec,
    SeccompProfile, SeccompProfileType, Volume, VolumeMount,
};
// The name that it had before volumes and variables had the same shape.
pub use pods::PodPart as Affinity;
pub use quantity::Quantity;
pub(crate) use restore::restore_from_stays;
pub use restore::{BackupSecret, BackupVolume, FromArchive, RestoreFrom, RestoreType};
pub use scheduling::{
    Scheduling, Spread, Toleration, TolerationEffect, TolerationOperator, TopologySpreadConstraint,
    WhenUnsatisfiable,
};
pub use service::{ExternalTrafficPolicy, IpFamily, ServiceSpec, ServiceType};
pub use status::{
    CacheReport, GroupStatus, InitializationState, InitializationStatus, LeaderRef, MemberReport, MemberRole,
    UpgradeStep,
};
pub use storage::{StorageSpec, StorageType, WhenDeleted};
pub use tls::{ClientTls, TlsMode, TlsSpec};
pub use upgrade::{UpgradeSpec, UpgradeType};

/// The API group of the custom resources, and the prefix of our labels and annotations.
pub const API_GROUP: &str = "quorate.dev";
