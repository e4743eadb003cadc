//! The custom resources of `quorate.dev/v1alpha1`: their specs and statuses.
//!
//! Types only. `quorate-operator crds` generates the CRDs in `crds/` from them, including the CEL validation rules.
//! They follow the Kubernetes API conventions: no unsigned integers, no floats, durations in `...Seconds`, bounded
//! lists and strings, unions with a `type`.
//!
//! This module has what all kinds share. Each service's own resource and options are in `services/NAME.rs`. A field of
//! a resource has the same name as the corresponding field of the [agent's configuration](crate::config).

mod backup;
mod boot;
mod caches;
mod group;
mod kind;
mod kv_user;
mod network_policy;
mod pods;
mod quantity;
mod record;
mod restore;
mod restore_in_place;
mod scheduling;
mod service;
mod status;
mod storage;
mod tls;
mod upgrade;

pub use crate::config::{Durability, LogFormat, Timing};
pub use crate::services::KINDS;
pub use crate::services::adc::resource::{AdcHub, AdcHubSpec, AdcUsersSpec};
pub use crate::services::kv::resource::{
    KvCacheSpec, KvCluster, KvClusterAccess, KvClusterSpec, KvTlsSpec, KvTokensSpec,
};
pub use crate::services::tftp::resource::{
    ConfigMapFiles, ConfigMapKey, DirectoryFiles, HttpFile, TftpCacheSpec, TftpCluster, TftpClusterSpec,
    TftpHttpSpec, TftpSource, TftpSourceType, VolumeFiles,
};
pub(crate) use backup::archive_is_named;
pub use backup::{
    ArchiveEncryption, ArchiveSpec, ArchiveType, BackupKeep, BackupOf, BackupOptions, BackupState,
    BackupStatus, BackupTrial, ContinuousSpec, GroupKind, QuorateBackup, QuorateBackupSpec,
    RecoverablePeriod, S3Archive, VolumeArchive, WebIdentity,
};
pub use boot::{
    BootDevice, BootDeviceSpec, BootDeviceStatus, BootDownload, BootFile, BootProfile, BootProfileSpec,
};
pub(crate) use caches::{budget_fits, cache_class_stays, cache_names, caches_have_certificates, one};
pub use group::{CommonSpec, ImagePullPolicy, LocalName, Resources, SecretKeyRef};
pub use kind::Kind;
pub(crate) use kind::resource;
pub use kv_user::{KvAccess, KvGrant, KvUser, KvUserSpec};
pub use network_policy::NetworkPolicySpec;
pub use pods::{
    EnvVar, InheritedMetadata, PodDisruptionBudgetSpec, PodMonitorSpec, PodOptions, PodPart,
    PodSecurityOptions, SeccompProfile, SeccompProfileType, Volume, VolumeMountSpec,
};
pub use quantity::Quantity;
pub use record::RecordStatus;
pub(crate) use restore::restore_from_stays;
pub use restore::{BackupSecret, BackupVolume, FromArchive, RestoreSpec, RestoreType};
pub use restore_in_place::{QuorateRestore, QuorateRestoreSpec, RestorePhase, RestoreStatus};
pub use scheduling::{
    SchedulingSpec, Spread, SpreadConstraint, Toleration, TolerationEffect, TolerationOperator,
    WhenUnsatisfiable,
};
pub use service::{ExternalTrafficPolicy, IpFamily, ServiceSpec, ServiceType};
pub use status::{
    CacheReport, ClientEndpoint, GroupStatus, InitializationState, InitializationStatus, LeaderRef,
    MemberReport, MemberRole, ResourceStatus, UpgradeStep,
};
pub use storage::{StorageSpec, StorageType, WhenDeleted};
pub use tls::{ClientTls, TlsMode, TlsSpec};
pub use upgrade::{UpgradeSpec, UpgradeType};

/// The API group of the custom resources, and the prefix of our labels and annotations.
pub const API_GROUP: &str = "quorate.dev";
