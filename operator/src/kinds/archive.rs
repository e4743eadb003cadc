//! Configuration and mounts through which a group's pods reach its backup archive. Pure.

use std::path::Path;

use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, SecretVolumeSource, Volume};
use operator_api::config::{ArchiveConfig, ArchivedBackup};
use operator_api::resources::{BackupArchive, KINDS, LocalName, RestoreFrom};

use super::Mount;
use crate::names::{Names, SECRET_MODE};

/// The archive configuration for a pod. `of` names the group whose folder in the archive is used.
pub(crate) fn config(archive: &BackupArchive, of: &Names) -> ArchiveConfig {
    let kind = KINDS.iter().find(|kind| kind.service == of.kind);
    let plural = kind.map_or(of.kind.name(), |kind| kind.plural);
    let folder = format!("{plural}/{}/{}", of.namespace, of.resource);
    let key_file = archive.encryption_secret_ref.as_ref();
    let key_file = key_file.map(|_| Path::new(KEY_DIR).join(KEY));
    if let Some(s3) = &archive.s3 {
        let top = s3.prefix.iter().map(|prefix| format!("{prefix}/"));
        return ArchiveConfig {
            place: format!("s3://{}/{}{folder}", s3.bucket, top.collect::<String>()),
            endpoint: s3.endpoint.clone(),
            region: s3.region.clone(),
            credentials_dir: Some(CREDENTIALS_DIR.into()),
            key_file,
        };
    }
    let volume = archive.persistent_volume_claim.as_ref();
    let path = volume
        .and_then(|volume| volume.path.as_deref())
        .unwrap_or_default();
    ArchiveConfig {
        place: Path::new(VOLUME_DIR)
            .join(path)
            .join(folder)
            .display()
            .to_string(),
        key_file,
        ..ArchiveConfig::default()
    }
}

/// Selects the archived backup to restore from. `own` names the group that is being restored.
pub(crate) fn backup(archive: &BackupArchive, restore: &RestoreFrom, own: &Names) -> ArchivedBackup {
    let from = restore.archive.clone().unwrap_or_default();
    let of = Names {
        resource: from.name.clone().unwrap_or_else(|| own.resource.clone()),
        namespace: from.namespace.clone().unwrap_or_else(|| own.namespace.clone()),
        ..own.clone()
    };
    ArchivedBackup {
        archive: config(archive, &of),
        name: from.backup.clone(),
        before: from.before.as_ref().map(|before| before.0.to_string()),
        optional: restore.optional,
    }
}

/// The mounts that [`config`] refers to. Only the backup pod mounts the volume writable.
pub(crate) fn mounts(archive: &BackupArchive, is_written: bool) -> Vec<Mount> {
    let secret = |volume: &str, secret: &LocalName, path: &str| Mount {
        volume: Volume {
            name: volume.to_owned(),
            secret: Some(SecretVolumeSource {
                secret_name: Some(secret.name.clone()),
                default_mode: Some(SECRET_MODE),
                // Members need the archive only at bootstrap, and must still start if it is deleted later.
                optional: (!is_written).then_some(true),
                ..SecretVolumeSource::default()
            }),
            ..Volume::default()
        },
        path: path.to_owned(),
    };
    let s3 = archive.s3.as_ref();
    let s3 = s3.map(|s3| secret("archive-credentials", &s3.secret_ref, CREDENTIALS_DIR));
    let key = archive.encryption_secret_ref.as_ref();
    let key = key.map(|key| secret("archive-key", key, KEY_DIR));
    let volume = archive.persistent_volume_claim.as_ref();
    let volume = volume.map(|volume| Mount {
        volume: Volume {
            name: "archive".to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: volume.claim_name.clone(),
                read_only: (!is_written).then_some(true),
            }),
            ..Volume::default()
        },
        path: VOLUME_DIR.to_owned(),
    });
    s3.into_iter().chain(key).chain(volume).collect()
}

/// Where the volume with the archive is mounted.
const VOLUME_DIR: &str = "/var/backups/quorate";

/// Where the credentials of the bucket are mounted.
const CREDENTIALS_DIR: &str = "/etc/quorate/archive-credentials";

/// Where the key of the archive is mounted.
const KEY_DIR: &str = "/etc/quorate/archive-key";

/// Key of the encryption key in its Secret.
const KEY: &str = "key";
