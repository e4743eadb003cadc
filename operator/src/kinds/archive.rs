//! Configuration and mounts through which a group's pods reach its backup archive. Pure.

use std::path::Path;

use k8s_openapi::api::core::v1::{
    EnvVar, KeyToPath, PersistentVolumeClaimVolumeSource, ProjectedVolumeSource, SecretVolumeSource,
    ServiceAccountTokenProjection, Volume, VolumeProjection,
};
use operator_api::config::{ArchiveConfig, ArchivedBackup, ContinuousBackup, OWN_ARCHIVE_VARIABLE};
use operator_api::resources::{ArchiveSpec, BackupOptions, KINDS, RestoreSpec, WebIdentity};

use super::Mount;
use crate::names::{Names, SECRET_MODE};

/// The archive configuration for a pod. `of` names the group whose folder in the archive is used.
pub(crate) fn config(archive: &ArchiveSpec, of: &Names) -> ArchiveConfig {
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
            credentials_dir: (!s3.secret_ref.is_unset()).then(|| CREDENTIALS_DIR.into()),
            key_file,
            ..ArchiveConfig::default()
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
pub(crate) fn backup(archive: &ArchiveSpec, restore: &RestoreSpec, own: &Names) -> ArchivedBackup {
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

/// The variable that names the group's own archive, if it is restored from another group's.
pub(crate) fn own_place(archive: &ArchiveSpec, restore: &RestoreSpec, own: &Names) -> Option<EnvVar> {
    let place = config(archive, own).place;
    (place != backup(archive, restore, own).archive.place).then(|| EnvVar {
        name: OWN_ARCHIVE_VARIABLE.to_owned(),
        value: Some(place),
        value_from: None,
    })
}

/// The members' configuration of continuous backup; `None` if it is off.
pub(crate) fn continuous(backup: &BackupOptions, own: &Names) -> Option<ContinuousBackup> {
    let (spec, mut continuous) = (
        backup.continuous.as_ref()?,
        ContinuousBackup::new(config(&backup.archive, own)),
    );
    continuous.loss_seconds_max = spec.loss_seconds_max.unsigned_abs();
    continuous.keep_days = spec.keep_days.unsigned_abs();
    continuous.adopt_archive = backup.adopt_archive;
    Some(continuous)
}

/// What a pod needs the archive for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Restore,
    Continuous,
    BackupJob,
}

/// The mounts that [`config`] refers to.
pub(crate) fn mounts(archive: &ArchiveSpec, access: Access) -> Vec<Mount> {
    let secret = |volume: &str, secret: &str, path: &str, items| Mount {
        volume: Volume {
            name: volume.to_owned(),
            secret: Some(SecretVolumeSource {
                secret_name: Some(secret.to_owned()),
                items,
                default_mode: Some(SECRET_MODE),
                // Members must start and serve without the archive.
                optional: (access != Access::BackupJob).then_some(true),
            }),
            ..Volume::default()
        },
        path: path.to_owned(),
    };
    let s3 = archive.s3.as_ref().filter(|s3| !s3.secret_ref.is_unset());
    let s3 = s3.map(|s3| secret("archive-credentials", &s3.secret_ref.name, CREDENTIALS_DIR, None));
    let key = archive.encryption_secret_ref.as_ref();
    let key = key.map(|reference| {
        let item = reference.key.clone().map(|key| KeyToPath {
            key,
            path: KEY.to_owned(),
            ..KeyToPath::default()
        });
        secret(
            "archive-key",
            &reference.name,
            KEY_DIR,
            item.map(|item| vec![item]),
        )
    });
    let volume = archive.persistent_volume_claim.as_ref();
    let volume = volume.map(|volume| Mount {
        volume: Volume {
            name: "archive".to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: volume.claim_name.clone(),
                read_only: (access == Access::Restore).then_some(true),
            }),
            ..Volume::default()
        },
        path: VOLUME_DIR.to_owned(),
    });
    let identity = web_identity(archive).map(token_mount);
    [s3, identity, key, volume].into_iter().flatten().collect()
}

/// Adds the variables with which the agent assumes the archive's IAM role. Variables that `env` already has are kept.
pub(crate) fn add_identity(archive: &ArchiveSpec, env: &mut Vec<EnvVar>) {
    let Some(identity) = web_identity(archive) else {
        return;
    };
    for (name, value) in [
        ("AWS_ROLE_ARN", Some(identity.role_arn.clone())),
        (
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            Some(format!("{IDENTITY_DIR}/{IDENTITY_TOKEN}")),
        ),
        ("AWS_ENDPOINT_URL_STS", identity.sts_endpoint.clone()),
    ] {
        if value.is_some() && env.iter().all(|given| given.name != name) {
            env.push(EnvVar {
                name: name.to_owned(),
                value,
                value_from: None,
            });
        }
    }
}

fn web_identity(archive: &ArchiveSpec) -> Option<&WebIdentity> {
    archive.s3.as_ref()?.web_identity.as_ref()
}

/// A ServiceAccount token for the Security Token Service. It is valid for an hour, and the kubelet renews it.
fn token_mount(identity: &WebIdentity) -> Mount {
    let token = VolumeProjection {
        service_account_token: Some(ServiceAccountTokenProjection {
            audience: Some(identity.audience.clone()),
            path: IDENTITY_TOKEN.to_owned(),
            expiration_seconds: None,
        }),
        ..VolumeProjection::default()
    };
    Mount {
        volume: Volume {
            name: "archive-identity".to_owned(),
            projected: Some(ProjectedVolumeSource {
                default_mode: Some(SECRET_MODE),
                sources: Some(vec![token]),
            }),
            ..Volume::default()
        },
        path: IDENTITY_DIR.to_owned(),
    }
}

/// Where the web identity token is mounted.
const IDENTITY_DIR: &str = "/etc/quorate/archive-identity";

/// File name of the web identity token.
const IDENTITY_TOKEN: &str = "token";

/// Where the volume with the archive is mounted.
pub(crate) const VOLUME_DIR: &str = "/var/backups/quorate";

/// Where the credentials of the bucket are mounted.
const CREDENTIALS_DIR: &str = "/etc/quorate/archive-credentials";

/// Where the key of the archive is mounted.
const KEY_DIR: &str = "/etc/quorate/archive-key";

/// Key of the encryption key in its Secret.
const KEY: &str = "key";
