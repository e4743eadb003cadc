//! The TFTP server.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, KeyToPath, PersistentVolumeClaimVolumeSource, Volume,
};
use operator_api::Bytes;
use operator_api::ServiceKind;
use operator_api::config::{CacheLimits, FileSource, HttpSettings, ServiceSettings, TftpSettings};
use operator_api::resources::{
    CommonSpec, ConfigMapKey, ExternalTrafficPolicy, ResourceStatus, RestoreSpec, SecretKeyRef, TftpCluster,
    TftpSource,
};

use super::{
    Caches, ClientPort, Group, Invalid, Mount, StoredFile, client_tls_mount, secret_mount, server_tls,
};

impl Group for TftpCluster {
    const SERVICE: ServiceKind = ServiceKind::Tftp;
    const USES_CLIENT_ADDRESSES: bool = true;

    fn group(&self) -> &CommonSpec {
        &self.spec.group
    }

    fn reported(&self) -> Option<&ResourceStatus> {
        self.status.as_ref()
    }

    fn service_config(&self, listen: IpAddr) -> Result<ServiceSettings, Invalid> {
        let mut config = TftpSettings::at(SocketAddr::new(listen, ClientPort::of(self)?.pod_port));
        config.limits = self.spec.limits.clone();
        config.sources = self
            .spec
            .sources
            .iter()
            .map(file_source)
            .collect::<Result<_, _>>()?;
        config.uploads = self.spec.uploads.clone();
        config.names = self.spec.names.clone();
        config.map_file = self
            .spec
            .map_file
            .as_ref()
            .map(|_| Path::new(NAMES_DIR).join(MAP_FILE));
        config.users_file = users_secret(self).map(|_| Path::new(USERS_DIR).join(USERS_KEY));
        config.ignore_case = self.spec.ignore_case;
        config.http = http(self, listen)?;
        config.proxy_dhcp = self.spec.proxy_dhcp;

        config.validate_runnable().map_err(Invalid::Service)?;
        Ok(ServiceSettings::Tftp(config))
    }

    fn flaw(&self) -> Option<String> {
        let by_address = |to: &String| to.contains("$address") || to.contains("${address");
        let (mut names, mut uploads) = (self.spec.names.iter(), self.spec.uploads.iter());
        let needs_address = names
            .any(|rule| !rule.from.is_empty() || rule.to.iter().flatten().any(by_address))
            || uploads.any(|rule| !rule.from.is_empty() || !rule.public && !rule.write_only);
        if needs_address
            && self.group().service.external_traffic_policy == Some(ExternalTrafficPolicy::Cluster)
        {
            return Some(
                "with `service.externalTrafficPolicy: Cluster` members see a node's address instead of the client's, which \
                 `from`, `${address}` and uploads that are neither `public` nor `writeOnly` need: remove that field"
                    .to_owned(),
            );
        }
        match self.service_config(Ipv4Addr::UNSPECIFIED.into()) {
            Ok(ServiceSettings::Tftp(config)) => config.flaw(),
            _ => None,
        }
    }

    fn web_port(&self) -> Result<Option<ClientPort>, Invalid> {
        let Some(http) = &self.spec.http else {
            return Ok(None);
        };
        let usual = if http.tls.is_some() { HTTPS } else { HTTP };
        let port = http.port.map_or(Ok(usual), |port| {
            u16::try_from(port).map_err(|_| Invalid::OutOfRange {
                field: "http.port",
                value: port.into(),
                expected: "from 1 to 65535",
            })
        })?;
        ClientPort::web(&self.spec.group.service, "http.port", port).map(Some)
    }

    fn mounts(&self) -> Vec<Mount> {
        let mut mounts = self.cache_mounts();
        mounts.extend(self.spec.sources.iter().filter_map(source_mount));
        mounts
    }

    fn stored_files(&self) -> Vec<StoredFile<'_>> {
        let map_file = self.spec.map_file.as_ref().map(|file| StoredFile {
            option: "service.mapFile",
            is_secret: false,
            object: &file.name,
            key: &file.key,
        });
        let users = users_secret(self).map(|secret| StoredFile {
            option: "service.usersFile",
            is_secret: true,
            object: &secret.name,
            key: secret.key_or(USERS_KEY),
        });
        map_file.into_iter().chain(users).collect()
    }

    fn restore_from(&self) -> Option<&RestoreSpec> {
        self.spec.restore_from.as_ref()
    }

    /// Edge caches use the same name rules, users and certificate as members.
    fn cache_mounts(&self) -> Vec<Mount> {
        let tls = self.spec.http.as_ref().and_then(|http| http.tls.as_ref());
        let map_file = self.spec.map_file.as_ref().map(map_file_mount);
        map_file
            .into_iter()
            .chain(client_tls_mount(tls.map(|tls| &tls.secret_ref)))
            .chain(users_secret(self).map(|secret| secret_mount("users", secret, USERS_DIR, USERS_KEY)))
            .collect()
    }

    fn caches(&self) -> Vec<Caches<'_>> {
        let caches = self.spec.caches.iter().map(|wanted| {
            let size = wanted.storage.size.bytes().unwrap_or_default();
            Caches {
                name: &wanted.name,
                replicas: wanted.replicas,
                scheduling: &wanted.scheduling,
                limits: CacheLimits {
                    budget: wanted.limits.budget.or(Some(Bytes(size / 4 * 3))),
                    ..wanted.limits.clone()
                },
                storage: &wanted.storage,
                memory_needed: None,
            }
        });
        caches.collect()
    }
}

/// The HTTP port of a member.
fn http(cluster: &TftpCluster, listen: IpAddr) -> Result<Option<HttpSettings>, Invalid> {
    let port = cluster.web_port()?;
    let http = cluster.spec.http.as_ref().zip(port);
    Ok(http.map(|(http, port)| {
        let mut config = HttpSettings::at(SocketAddr::new(listen, port.pod_port));
        config.limits = http.limits.clone();
        config.passwords_need_tls = http.passwords_need_tls.unwrap_or(true);
        config.tls = server_tls(http.tls.as_ref().map(|tls| &tls.secret_ref));
        config
    }))
}

fn users_secret(cluster: &TftpCluster) -> Option<&SecretKeyRef> {
    cluster.spec.http.as_ref()?.users_secret_ref.as_ref()
}

fn map_file_mount(file: &ConfigMapKey) -> Mount {
    let item = KeyToPath {
        key: file.key.clone(),
        path: MAP_FILE.to_owned(),
        ..KeyToPath::default()
    };
    Mount {
        volume: Volume {
            name: "map-file".to_owned(),
            config_map: Some(ConfigMapVolumeSource {
                name: file.name.clone(),
                items: Some(vec![item]),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        },
        path: NAMES_DIR.to_owned(),
    }
}

fn file_source(source: &TftpSource) -> Result<FileSource, Invalid> {
    let files = |directory: &str, prefix: &str| FileSource::Directory {
        name: source.name.clone(),
        directory: directory.into(),
        prefix: prefix.to_owned(),
        member: None,
        writable: false,
    };
    let mounted = |prefix: &str| files(&source_directory(source), prefix);
    // The schema guarantees that exactly one of these is set.
    let given = (
        &source.config_map,
        &source.persistent_volume_claim,
        &source.directory,
        &source.http,
    );
    match given {
        (Some(map), _, _, _) => Ok(mounted(&map.prefix)),
        (_, Some(claim), _, _) => Ok(mounted(&claim.prefix)),
        (_, _, Some(own), _) => Ok(files(&own.path, &own.prefix)),
        (_, _, _, Some(file)) => Ok(FileSource::Http {
            name: source.name.clone(),
            url: file.url.clone(),
            sha256: file.sha256.clone(),
            path: file.path.clone(),
            bytes_max: file.bytes_max,
            ca_file: file
                .ca_config_map_ref
                .as_ref()
                .map(|_| format!("{}/ca.crt", source_directory(source)).into()),
        }),
        (None, None, None, None) => Err(Invalid::Service(format!(
            "the file source `{}` must set `configMap`, `persistentVolumeClaim`, `directory` or `http`",
            source.name
        ))),
    }
}

fn source_mount(source: &TftpSource) -> Option<Mount> {
    let ca_bundle = source
        .http
        .as_ref()
        .and_then(|file| file.ca_config_map_ref.as_ref());
    let name = match &source.config_map {
        Some(files) => Some(&files.name),
        None => ca_bundle.map(|reference| &reference.name),
    };
    let config_map = name.map(|name| ConfigMapVolumeSource {
        name: name.clone(),
        ..ConfigMapVolumeSource::default()
    });
    let claim = source
        .persistent_volume_claim
        .as_ref()
        .map(|files| PersistentVolumeClaimVolumeSource {
            claim_name: files.claim_name.clone(),
            read_only: Some(true),
        });
    let has_files = config_map.is_some() || claim.is_some();
    has_files.then(|| Mount {
        volume: Volume {
            name: format!("source-{}", source.name),
            config_map,
            persistent_volume_claim: claim,
            ..Volume::default()
        },
        path: source_directory(source),
    })
}

fn source_directory(source: &TftpSource) -> String {
    format!("{SOURCES_DIR}/{}", source.name)
}

/// Ports of HTTP and HTTPS (RFC 9110 §4.2).
const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// Where the ConfigMap with the map file is mounted, and the file's name there.
const NAMES_DIR: &str = "/etc/quorate/names";
const MAP_FILE: &str = "map";

/// Where the Secret with the HTTP users is mounted, and their key in it.
const USERS_DIR: &str = "/etc/quorate/users";
const USERS_KEY: &str = "users";

/// Where the sources' volumes are mounted.
const SOURCES_DIR: &str = "/etc/quorate/sources";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::validate::{Settings, admit};

    #[test]
    fn rule_with_networks_sees_the_clients_address_or_is_refused() {
        let settings = Settings {
            agent_image: Some("agent".to_owned()),
            ..Settings::default()
        };
        let policy = |spec: serde_json::Value| {
            let resource = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster", "metadata": {"name": "boot"}, "spec": spec});
            let resource: TftpCluster = serde_json::from_value(resource).unwrap();
            admit(&resource, &settings)
                .ok()
                .map(|group| group.service.external_traffic_policy)
        };
        for (type_, rules) in [("NodePort", "names"), ("LoadBalancer", "uploads")] {
            let (rule, hiding) = (
                json!([{"from": ["192.0.2.0/24"]}]),
                json!({"type": type_, "externalTrafficPolicy": "Cluster"}),
            );
            assert_eq!(policy(json!({rules: rule})), Some(None));
            assert_eq!(
                policy(json!({rules: rule, "service": {"type": type_}})),
                Some(Some("Local"))
            );
            assert_eq!(policy(json!({rules: rule, "service": hiding})), None);
            for (spec, is_valid) in [
                (json!({"service": hiding}), true),
                (
                    json!({"service": hiding, "uploads": [{"public": true}, {"prefix": "a/", "writeOnly": true}]}),
                    true,
                ),
                (json!({"service": hiding, "uploads": [{"prefix": "a/"}]}), false),
                (
                    json!({"service": hiding, "names": [{"pattern": "a", "to": ["${address}"]}]}),
                    false,
                ),
            ] {
                assert_eq!(
                    policy(spec.clone()),
                    is_valid.then_some(Some("Cluster")),
                    "{spec}"
                );
            }
        }
    }

    #[test]
    fn missing_capture_group_is_refused_unless_the_spec_was_accepted_before() {
        let status = |generation: i64, reason: &str| {
            json!({"observedGeneration": generation, "conditions": [{"type": "Degraded", "status": "True",
                "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]})
        };
        for (status, is_valid) in [
            (status(2, "MemberAlarm"), true),
            (status(1, "MemberAlarm"), false),
            (status(2, "InvalidSpec"), false),
            (json!(null), false),
        ] {
            let resource = json!({
                "apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster",
                "metadata": {"name": "boot", "generation": 2}, "status": status,
                "spec": {"names": [{"pattern": "(a)", "to": ["$1_x", "b"]}]},
            });
            let resource: TftpCluster = serde_json::from_value(resource).unwrap();
            let settings = Settings {
                agent_image: Some("agent".to_owned()),
                ..Settings::default()
            };
            assert_eq!(admit(&resource, &settings).is_ok(), is_valid, "{status}");
        }
    }
}
