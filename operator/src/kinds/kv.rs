//! The key-value store.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use k8s_openapi::api::core::v1::{ConfigMapVolumeSource, Volume};
use kube::ResourceExt as _;
use operator_api::ServiceKind;
use operator_api::config::{CacheLimits, KvSettings, ServiceSettings};
use operator_api::resources::{CommonSpec, KvCluster, LocalName, ResourceStatus, RestoreSpec, SecretKeyRef};

use super::{
    Caches, ClientPort, Group, Invalid, Mount, ServerCertificate, StoredFile, client_tls_mount, restore,
    secret_mount, server_tls, shifted,
};
use crate::names::{TOKENS_KEY, TOKENS_OPTION, no_tokens_config_map, server_tls_secret};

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
        let client_tls = self.spec.client_tls.as_ref();
        let mut config = KvSettings::at(at(ClientPort::of(self)?.pod_port), at(member_port));
        config.limits = self.spec.limits.clone();
        config.conflicts = self.spec.conflicts.clone();
        config.tokens_file = self
            .spec
            .tokens
            .as_ref()
            .map(|_| Path::new(TOKENS_DIR).join(TOKENS_KEY));
        config.tls = server_tls(client_tls.map(|tls| &tls.secret_ref));
        config.client_ca_file = client_tls
            .and_then(|tls| tls.client_ca_secret_ref.as_ref())
            .map(|_| Path::new(CLIENT_CA_DIR).join(CLIENT_CA_KEY));

        config.validate().map_err(Invalid::Service)?;
        Ok(ServiceSettings::Kv(config))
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
        self.spec.tokens.is_some() && tokens_secret(self).is_none()
    }

    fn server_certificate(&self) -> Option<ServerCertificate> {
        let tls = self.spec.client_tls.as_ref()?;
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
        let caches = self.spec.caches.iter().map(|wanted| Caches {
            name: &wanted.name,
            replicas: wanted.replicas,
            scheduling: &wanted.scheduling,
            limits: CacheLimits {
                prefixes: wanted.prefixes.clone(),
                budget: wanted.budget.or(Some(self.spec.limits.storage_bytes_max)),
                rate: wanted.rate,
            },
            storage: &wanted.storage,
        });
        caches.collect()
    }

    /// Clients authenticate to edge caches with the same tokens and certificates.
    fn cache_mounts(&self) -> Vec<Mount> {
        let tokens = tokens_secret(self).map(|secret| secret_mount("tokens", secret, TOKENS_DIR, TOKENS_KEY));
        let tokens = tokens.or_else(|| self.admits_only_users().then(|| no_tokens_mount(self)));
        let certificate = self.server_certificate().map(|certificate| LocalName {
            name: certificate.secret,
        });
        let client_tls = self.spec.client_tls.as_ref();
        let client_ca = client_tls.and_then(|tls| tls.client_ca_secret_ref.as_ref());
        let client_ca =
            client_ca.map(|secret| secret_mount("client-ca", secret, CLIENT_CA_DIR, CLIENT_CA_KEY));
        tokens
            .into_iter()
            .chain(client_tls_mount(certificate.as_ref()))
            .chain(client_ca)
            .collect()
    }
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
