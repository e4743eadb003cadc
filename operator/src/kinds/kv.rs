//! The key-value store.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use k8s_openapi::api::core::v1::{ConfigMapVolumeSource, Volume};
use kube::ResourceExt as _;
use operator_api::Bytes;
use operator_api::ServiceKind;
use operator_api::config::{CacheLimits, KvSettings, ServiceSettings, kv_default_quota, kv_memory_for};
use operator_api::resources::{
    CommonSpec, KvCluster, KvClusterAccess, LocalName, ResourceStatus, RestoreSpec, RestoreType, SecretKeyRef,
};

use super::{
    Caches, ClientPort, Group, Invalid, Mount, ServerCertificate, StoredFile, client_tls_mount, restore,
    secret_mount, server_tls, shifted,
};
use crate::names::{TOKENS_KEY, TOKENS_OPTION, no_tokens_config_map, server_tls_secret};

/// The default memory request has room for keys that make up this part of the quota, as they do with values of 2 KB.
const USUAL_KEYS_PART: u64 = 8;
/// It has room for at least this many bytes of keys and small values, unless the quota is smaller.
const USUAL_KEYS_MIN: Bytes = Bytes::mebi(64);

/// The stated quota, or the default for the volume's size.
fn quota(store: &KvCluster) -> Bytes {
    quota_on(store, &store.spec.group.storage)
}

fn quota_on(store: &KvCluster, storage: &operator_api::resources::StorageSpec) -> Bytes {
    let volume = Bytes(storage.size.bytes().unwrap_or_default());
    store
        .spec
        .limits
        .storage_bytes_max
        .unwrap_or(kv_default_quota(volume))
}

/// See [`Group::memory_needed`].
fn memory_for(quota: Bytes) -> (Bytes, Bytes) {
    let usual_keys = Bytes(quota.0 / USUAL_KEYS_PART).max(quota.min(USUAL_KEYS_MIN));
    (kv_memory_for(usual_keys), kv_memory_for(quota))
}

impl Group for KvCluster {
    const SERVICE: ServiceKind = ServiceKind::Kv;

    fn group(&self) -> &CommonSpec {
        &self.spec.group
    }

    fn reported(&self) -> Option<&ResourceStatus> {
        self.status.as_ref()
    }

    fn service_config(&self, listen: IpAddr) -> Result<ServiceSettings, Invalid> {
        let at = |port| SocketAddr::new(listen, port);
        let member_port = shifted(&self.spec.group.service, MEMBER_PORT);
        let mut config = KvSettings::at(at(ClientPort::of(self)?.pod_port), at(member_port));
        config.limits = self.spec.limits.clone();
        // A member would see the size of the file system, which several volumes may share.
        config.limits.storage_bytes_max = Some(quota(self));
        config.conflicts = self.spec.conflicts.clone();
        config.tokens_file = has_tokens(self).then(|| Path::new(TOKENS_DIR).join(TOKENS_KEY));
        config.tls = server_tls(certificate_secret(self).as_ref());
        config.client_ca_file = client_ca(self).map(|_| Path::new(CLIENT_CA_DIR).join(CLIENT_CA_KEY));

        config.validate().map_err(Invalid::Service)?;
        Ok(ServiceSettings::Kv(config))
    }

    /// The operator cannot see whether a file to restore is an etcd snapshot without users.
    fn flaw(&self) -> Option<String> {
        let is_file = self
            .restore_from()
            .is_some_and(|from| from.type_ != RestoreType::Archive);
        (is_file && is_unstated(self))
            .then(|| format!("the clients of the restored data may have no credential: {STATE_IT}"))
    }

    fn lacks_statement(&self, recorded: &serde_json::Value) -> Option<String> {
        (is_unstated(self) && recorded["access"] != "Closed")
            .then(|| format!("the store runs open, and closing it would lock its clients out: {STATE_IT}"))
    }

    fn state_defaults(&mut self, is_recorded: bool) {
        let default = if is_recorded {
            KvClusterAccess::Open
        } else {
            KvClusterAccess::Closed
        };
        self.spec.access.get_or_insert(default);
    }

    fn memory_needed(&self) -> Option<(Bytes, Bytes)> {
        Some(memory_for(quota(self)))
    }

    fn has_default_user(&self) -> bool {
        has_tokens(self) && self.spec.tokens.is_none()
    }

    fn member_port(&self) -> Option<u16> {
        Some(shifted(&self.spec.group.service, MEMBER_PORT))
    }

    fn mounts(&self) -> Vec<Mount> {
        let mut mounts = self.cache_mounts();
        mounts.extend(self.restore_from().and_then(restore::mount));
        mounts
    }

    fn stored_files(&self) -> Vec<StoredFile<'_>> {
        Vec::from_iter(tokens_secret(self).map(|secret| StoredFile {
            option: TOKENS_OPTION,
            is_secret: true,
            object: &secret.name,
            key: secret.key_or(TOKENS_KEY),
        }))
    }

    fn allowed_grants(&self) -> &[operator_api::resources::KvGrant] {
        self.spec
            .tokens
            .as_ref()
            .map_or(&[], |tokens| &tokens.allowed_grants)
    }

    fn admits_only_users(&self) -> bool {
        has_tokens(self) && tokens_secret(self).is_none()
    }

    fn server_certificate(&self) -> Option<ServerCertificate> {
        let tls = self
            .spec
            .client_tls
            .clone()
            .or_else(|| is_closed(self).then(Default::default))?;
        let is_issued = tls.secret_ref.is_unset();
        Some(ServerCertificate {
            secret: match is_issued {
                true => server_tls_secret(&self.name_any()),
                false => tls.secret_ref.name.clone(),
            },
            issued_for: is_issued.then(|| tls.alternative_names.clone()),
        })
    }

    fn restore_from(&self) -> Option<&RestoreSpec> {
        self.spec.restore_from.as_ref()
    }

    fn caches(&self) -> Vec<Caches<'_>> {
        let caches = self.spec.caches.iter().map(|wanted| {
            let budget = wanted
                .budget
                .unwrap_or_else(|| quota(self).min(quota_on(self, &wanted.storage)));
            Caches {
                name: &wanted.name,
                replicas: wanted.replicas,
                scheduling: &wanted.scheduling,
                limits: CacheLimits {
                    prefixes: wanted.prefixes.clone(),
                    budget: Some(budget),
                    rate: wanted.rate,
                },
                storage: &wanted.storage,
                memory_needed: Some(memory_for(budget.min(quota(self)))),
            }
        });
        caches.collect()
    }

    /// Clients authenticate to edge caches with the same tokens and certificates.
    fn cache_mounts(&self) -> Vec<Mount> {
        let tokens = tokens_secret(self).map(|secret| secret_mount("tokens", secret, TOKENS_DIR, TOKENS_KEY));
        let tokens = tokens.or_else(|| self.admits_only_users().then(|| no_tokens_mount(self)));
        let client_ca =
            client_ca(self).map(|secret| secret_mount("client-ca", secret, CLIENT_CA_DIR, CLIENT_CA_KEY));
        tokens
            .into_iter()
            .chain(client_tls_mount(certificate_secret(self).as_ref()))
            .chain(client_ca)
            .collect()
    }
}

const STATE_IT: &str = "set `access` to `Open`, or to `Closed` and give each client a KvUser";

fn is_closed(store: &KvCluster) -> bool {
    store.spec.access != Some(KvClusterAccess::Open)
}

/// Whether the spec omits `access`, although that decides which clients get in.
fn is_unstated(store: &KvCluster) -> bool {
    let has_credentials = store.spec.tokens.is_some() || client_ca(store).is_some();
    store.spec.access.is_none() && !(has_credentials && store.spec.client_tls.is_some())
}

/// A client's certificate is a credential too.
fn has_tokens(store: &KvCluster) -> bool {
    store.spec.tokens.is_some() || is_closed(store) && client_ca(store).is_none()
}

fn client_ca(store: &KvCluster) -> Option<&SecretKeyRef> {
    store.spec.client_tls.as_ref()?.client_ca_secret_ref.as_ref()
}

fn certificate_secret(store: &KvCluster) -> Option<LocalName> {
    store.server_certificate().map(|certificate| LocalName {
        name: certificate.secret,
    })
}

fn tokens_secret(store: &KvCluster) -> Option<&SecretKeyRef> {
    Some(&store.spec.tokens.as_ref()?.secret_ref).filter(|secret| !secret.is_unset())
}

/// Keeps a pod closed until it has the group's configuration.
fn no_tokens_mount(store: &KvCluster) -> Mount {
    Mount {
        volume: Volume {
            name: "tokens".to_owned(),
            config_map: Some(ConfigMapVolumeSource {
                name: no_tokens_config_map(&store.name_any()),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        },
        path: TOKENS_DIR.to_owned(),
    }
}

/// The port that every member serves: one above the leader's port.
const MEMBER_PORT: u16 = ServiceKind::Kv.client_port() + 1;

/// Where the tokens are mounted.
const TOKENS_DIR: &str = "/etc/quorate/tokens";

/// Where the client CA bundle is mounted.
const CLIENT_CA_DIR: &str = "/etc/quorate/client-ca";

/// Key of the client CA bundle in its Secret.
const CLIENT_CA_KEY: &str = "ca.crt";

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn store(spec: &Value) -> KvCluster {
        serde_json::from_value(json!({"metadata": {"name": "store"}, "spec": spec})).unwrap()
    }

    /// Whether the members require TLS, and whether a token or a certificate.
    fn requires(store: &KvCluster) -> (bool, bool) {
        let settings = store.service_config([0, 0, 0, 0].into()).unwrap();
        let kv = settings.store().unwrap();
        (
            kv.tls.is_some(),
            kv.tokens_file.is_some() || kv.client_ca_file.is_some(),
        )
    }

    #[test]
    fn new_archive_is_refused_unless_it_names_a_key_or_none() {
        let settings = crate::validate::Settings {
            agent_image: Some("agent".to_owned()),
            ..Default::default()
        };
        for (field, value, is_valid) in [
            ("encryption", Value::Null, false),
            ("encryption", json!("None"), true),
            ("encryptionSecretRef", json!({"name": "key"}), true),
        ] {
            let archive = json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "x"}, field: value});
            let admitted =
                crate::validate::admit(&store(&json!({"backup": {"archive": archive}})), &settings);
            assert_eq!(admitted.is_ok(), is_valid, "{archive}");
        }
    }

    #[test]
    fn new_store_is_closed_and_a_recorded_one_is_held_exactly_if_that_changes_its_clients() {
        let with_ca = json!({"clientCaSecretRef": {"name": "ca"}});
        for tls in [Value::Null, json!({}), with_ca] {
            for tokens in [Value::Null, json!({})] {
                let spec = json!({"clientTls": tls, "tokens": tokens});
                let [mut new, mut recorded] = [store(&spec), store(&spec)];
                new.state_defaults(false);
                recorded.state_defaults(true);
                assert_eq!(requires(&new), (true, true), "{spec}");
                let changes = requires(&recorded) != (true, true);
                for record in [&spec, &json!(recorded.spec)] {
                    assert_eq!(
                        store(&spec).lacks_statement(record).is_some(),
                        changes,
                        "{record}"
                    );
                }
                assert_eq!(store(&spec).lacks_statement(&json!(new.spec)), None);
                assert_eq!(recorded.lacks_statement(&spec), None);
            }
        }
    }
}
