//! Names, labels, ports and paths on which the operator, the members and Kubernetes must agree. Every version
//! must keep them: selectors cannot be changed, and running groups have objects with these names. Pure.

use std::collections::BTreeMap;

use operator_api::ServiceKind;
use operator_api::membership::WantedMember;

use crate::ip_family::IpFamily;

/// The field manager of all fields but the status.
pub(crate) const MANAGER: &str = "quorate-operator";

/// Label selector for all objects that the operator creates.
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by=quorate-operator";

/// Value of the label `endpointslice.kubernetes.io/managed-by` on the leader's EndpointSlice. It keeps Kubernetes' own
/// controllers from changing the EndpointSlice, and the admission policy matches on it.
pub(crate) const SLICE_MANAGER: &str = "quorate.dev";

/// Annotation of a resource. With the value `true`, the operator only observes and changes nothing.
pub(crate) const PAUSE_ANNOTATION: &str = "quorate.dev/pause";

/// Label of the pods beyond `replicas`, such as a successor. They will leave, so they do not count in the members' spread.
pub(crate) const SURPLUS_LABEL: &str = "quorate.dev/surplus";

/// Label of scheduled backups, which are subject to retention.
pub(crate) const SCHEDULED_LABEL: &str = "quorate.dev/scheduled";

/// Annotation of the group's Secret that holds the bootstrap marker (the record that the group exists). The copy in the
/// resource's status is not enough, because restoring the resource from a cluster backup drops the status.
pub(crate) const INITIALIZATION_ANNOTATION: &str = "quorate.dev/initialization";

/// Annotation of the same Secret: the group's [`VolumeSet`](crate::plan::restore::VolumeSet). One write thus changes both.
pub(crate) const VOLUMES_ANNOTATION: &str = "quorate.dev/volumes";

/// Annotation of a pod: when the client ports' certificate last changed. The kubelet renews a changed pod's files at once.
pub(crate) const REISSUED_ANNOTATION: &str = "quorate.dev/certificate-issued-at";

/// Annotation of a volume claim: the UUID of the group whose data it holds. The operator never deletes a claim that
/// holds another group's data.
pub(crate) const GROUP_ANNOTATION: &str = "quorate.dev/group-id";

/// Annotation of a volume claim: the resource's fields that restrict access to its data, separated by commas. It outlives the
/// resource, so that a successor on the same volumes cannot drop them by a slip.
pub(crate) const CLOSED_ANNOTATION: &str = "quorate.dev/closed-by";

/// Annotation of a volume claim: the [rank](crate::validate::restrictions::map_rank) of the map file that the group last accepted.
pub(crate) const MAP_RANK_ANNOTATION: &str = "quorate.dev/map-rank";

/// Annotation of a volume claim: the comma-separated keys that came from `storage.labels`.
pub(crate) const LABEL_KEYS_ANNOTATION: &str = "quorate.dev/label-keys";

/// Annotation of a volume claim: the comma-separated keys that came from `storage.annotations`.
pub(crate) const ANNOTATION_KEYS_ANNOTATION: &str = "quorate.dev/annotation-keys";

/// Annotation of the StatefulSet: the generation of the custom resource that it was built from. The operator waits for
/// the current generation before it decides which pods to replace. The annotation is not on the pod template, so
/// changing it restarts no pod.
///
/// Scheduled backups also carry it, so that a failed backup is retried when the resource changes.
pub(crate) const GENERATION_ANNOTATION: &str = "quorate.dev/generation";

/// Annotation of a scheduled backup: a hash of the archive's fields in the resource.
pub(crate) const ARCHIVE_ANNOTATION: &str = "quorate.dev/archive";

/// Annotation of the StatefulSet: a hash of the configuration in its pod template. The operator reads this hash because
/// it does not cache pod templates. The configuration can change even if the resource does not: after an operator
/// upgrade, and while a group enables mTLS.
///
/// On a backup's Job, the annotation holds a hash of the Job's spec.
pub(crate) const CONFIG_ANNOTATION: &str = "quorate.dev/configuration";

/// Annotation of the members' StatefulSet: a hash of the pod templates of the members and of all edge caches. If it
/// changes while the resource does not, the operator has been upgraded or reconfigured: see `plan/fleet.rs`.
pub(crate) const TEMPLATES_ANNOTATION: &str = "quorate.dev/templates";

/// Annotation of the members' StatefulSet while the group takes part in a fleet upgrade: `running` or `failed`.
pub(crate) const FLEET_ANNOTATION: &str = "quorate.dev/fleet-upgrade";

/// Legacy pod annotation with a hash of the certificates, which earlier operators changed to restart a hub's pods. An
/// existing one is preserved, because removing it would restart the pods again.
pub(crate) const CERTIFICATES_ANNOTATION: &str = "quorate.dev/certificates";

/// Annotation of the StatefulSet with a copy of [`CERTIFICATES_ANNOTATION`], because the operator does not keep the pod
/// template in memory.
pub(crate) const PODS_CERTIFICATES_ANNOTATION: &str = "quorate.dev/pods-certificates";

/// On a StatefulSet: two hashes, separated by a space. The first covers everything whose change replaces the pods. The
/// second covers the whole configuration that the resource asked for, which the pods may have got through the Raft log.
pub(crate) const LIVE_CONFIG_ANNOTATION: &str = "quorate.dev/live-config";

/// Port at which a member listens to its peers, before `service.portOffset` is added.
pub(crate) const PEER_PORT: u16 = 7400;

/// The admin port for probes, metrics, status and membership, before `service.portOffset` is added.
pub(crate) const ADMIN_PORT: u16 = 9400;

/// Where the members' disk is mounted.
pub(crate) const DATA_DIR: &str = "/var/lib/quorate";

/// Where the configuration is mounted.
pub(crate) const CONFIG_DIR: &str = "/etc/quorate/config";

/// Key of the configuration in its ConfigMap, and name of the mounted file.
pub(crate) const CONFIG_KEY: &str = "config.json";

/// Where the Secret with the token is mounted.
pub(crate) const TOKEN_DIR: &str = "/etc/quorate/token";

/// Key of the token in its Secret, and name of the mounted file.
pub(crate) const TOKEN_KEY: &str = "token";

/// Key of the password encryption key in the token's Secret. The stored passwords cannot be decrypted without it.
pub(crate) const PASSWORD_KEY: &str = "password-key";

/// Where the certificates between peers are mounted.
pub(crate) const PEER_TLS_DIR: &str = "/etc/quorate/peer-tls";
/// Name of the volume that is mounted at [`PEER_TLS_DIR`].
pub(crate) const PEER_TLS_VOLUME: &str = "peer-tls";

/// Where Kubernetes' clients look for their credentials.
pub(crate) const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// File mode of mounted Secrets: the group of the pod may read them.
pub(crate) const SECRET_MODE: i32 = 0o440;

/// Name of the volume claim in the StatefulSet's template, until the group is restored in place.
pub(crate) const DATA_CLAIM: &str = "data";

/// Name of the container that takes a backup and reports the result in its termination message.
pub(crate) const BACKUP_CONTAINER: &str = "backup";

/// Name of the container that runs a member or an edge cache.
pub(crate) const AGENT_CONTAINER: &str = "agent";

/// Name of the container that puts a backup on a new volume.
pub(crate) const RESTORE_CONTAINER: &str = "restore";

/// Name of the container that test-restores a backup.
pub(crate) const TRIAL_CONTAINER: &str = "trial";

/// Key of a store's tokens file in its Secret or ConfigMap.
pub(crate) const TOKENS_KEY: &str = "tokens.json";

/// The option that names a store's tokens file.
pub(crate) const TOKENS_OPTION: &str = "service.tokensFile";

/// A tokens file that admits no client.
pub(crate) const NO_TOKENS: &str = r#"{"tokens":[]}"#;

/// The ConfigMap with [`NO_TOKENS`], for the store of this name.
pub(crate) fn no_tokens_config_map(resource: &str) -> String {
    format!("{resource}-config-no-tokens")
}

/// The first `KvUser` of the store of this name, and its Secret.
pub(crate) fn default_user(resource: &str) -> String {
    format!("{resource}-app")
}

/// The ConfigMap with the last valid spec of the resource of this name.
pub(crate) fn accepted_config_map(resource: &str) -> String {
    format!("{resource}-config-accepted")
}

/// The Secret with the certificate that the operator issues for the client ports of the store of this name.
pub(crate) fn server_tls_secret(resource: &str) -> String {
    format!("{resource}-server-tls")
}

/// Identifies a group and one set of its pods: the members, or the edge caches at one site. All object names and
/// addresses are derived from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Names {
    /// The resource's name, which is the prefix of most object names.
    pub resource: String,
    /// The resource's namespace, and that of all its objects.
    pub namespace: String,
    /// The service that the group runs.
    pub kind: ServiceKind,
    /// DNS domain of the cluster, such as `cluster.local`.
    pub cluster_domain: String,
    /// Name of the entry of `caches` that these pods belong to; `None` for the members.
    pub cache: Option<String>,
    /// The resource's `service.portOffset`.
    pub port_offset: u16,
    /// Name of the volume claim in the StatefulSet's template, with which the claims' names begin.
    pub claim_template: String,
}

impl Names {
    /// The names for the edge caches at one site.
    pub(crate) fn of_cache(&self, entry: String) -> Self {
        Self {
            cache: Some(entry),
            ..self.clone()
        }
    }

    /// Labels that select these pods and no others.
    pub(crate) fn selector(&self) -> BTreeMap<String, String> {
        let service = self.kind.name();
        let component = match self.cache {
            None => service.to_owned(),
            Some(_) => format!("{service}-cache"),
        };
        BTreeMap::from([
            ("app.kubernetes.io/name".to_owned(), "quorate".to_owned()),
            ("app.kubernetes.io/component".to_owned(), component),
            // Edge caches get a different `instance` value than the resource's name, because users select the members
            // by this label alone.
            ("app.kubernetes.io/instance".to_owned(), self.stateful_set()),
        ])
    }

    /// The selector as text, for the scale subresource.
    pub(crate) fn selector_text(&self) -> String {
        let pairs: Vec<_> = self
            .selector()
            .into_iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        pairs.join(",")
    }

    /// Labels of all the group's objects, including those of its edge caches. Pods use [`Self::pod_labels`] instead.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        let members = Self {
            cache: None,
            ..self.clone()
        };
        members.pod_labels()
    }

    /// Labels of backup Jobs and their pods. They differ from the members' labels, so that neither Services nor users
    /// who select by `instance` match them.
    pub(crate) fn backup_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels();
        for name in ["app.kubernetes.io/component", "app.kubernetes.io/instance"] {
            if let Some(value) = labels.get_mut(name) {
                value.push_str("-backup");
            }
        }
        labels
    }

    /// Labels of the pods in this set (the members, or the edge caches at one site).
    pub(crate) fn pod_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels.insert(
            "app.kubernetes.io/managed-by".to_owned(),
            "quorate-operator".to_owned(),
        );
        labels
    }

    /// Name of the StatefulSet. The pods' client Service and NetworkPolicy have the same name.
    pub(crate) fn stateful_set(&self) -> String {
        match &self.cache {
            None => self.resource.clone(),
            Some(entry) => format!("{}{entry}", self.caches_prefix()),
        }
    }

    /// Name prefix of the StatefulSets of the group's edge caches.
    pub(crate) fn caches_prefix(&self) -> String {
        format!("{}-cache-", self.resource)
    }

    /// Name of the pod with this ordinal, which is also the name of its member or edge cache.
    pub(crate) fn pod(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.stateful_set())
    }

    /// Parses the ordinal from a pod name; `None` if the pod does not belong to this StatefulSet.
    pub(crate) fn ordinal(&self, pod: &str) -> Option<i32> {
        let ordinal = pod.strip_prefix(&self.stateful_set())?.strip_prefix('-')?;
        ordinal.parse().ok()
    }

    /// The volume claim of a pod, as the StatefulSet names it.
    pub(crate) fn volume_claim(&self, ordinal: i32) -> String {
        self.volume_claim_of(&self.pod(ordinal))
    }

    pub(crate) fn volume_claim_of(&self, pod: &str) -> String {
        format!("{}-{pod}", self.claim_template)
    }

    /// The name of the template that a claim of these pods was made from.
    pub(crate) fn template_of<'a>(&self, claim: &'a str) -> Option<&'a str> {
        let (rest, _ordinal) = claim.rsplit_once('-')?;
        rest.strip_suffix(&self.stateful_set())?.strip_suffix('-')
    }

    /// Name of the headless Service that gives each member a DNS name.
    fn members_service(&self) -> String {
        format!("{}-members", self.resource)
    }

    /// Name of the headless Service that gives each pod of this StatefulSet a DNS name.
    pub(crate) fn pods_service(&self) -> String {
        match &self.cache {
            None => self.members_service(),
            // Use `-caches-`, because `-cache-` is already taken by the edge caches' client Services.
            Some(entry) => format!("{}-caches-{entry}", self.resource),
        }
    }

    /// The Service of all ready members.
    pub(crate) fn every_member_service(&self) -> String {
        format!("{}-read", self.resource)
    }

    /// The leader-only Service. It exists only if the client Service, which has the group's name, routes to every
    /// member.
    pub(crate) fn leader_service(&self) -> String {
        format!("{}-leader", self.resource)
    }

    /// The leader's EndpointSlice for an IP family.
    pub(crate) fn slice(&self, family: IpFamily) -> String {
        format!("{}-leader-{}", self.resource, family.name().to_lowercase())
    }

    /// The Secret with the admin token. An annotation on it holds the bootstrap marker.
    pub(crate) fn token_secret(&self) -> String {
        format!("{}-token", self.resource)
    }

    /// Name of the Secret with a copy of the password encryption key. The Secret outlives the resource, because
    /// retained volumes need the key.
    pub(crate) fn password_key_secret(&self) -> String {
        format!("{}-password-key", self.resource)
    }

    /// The Secret with the peer CA's certificate and key. Members do not mount it.
    pub(crate) fn ca_secret(&self) -> String {
        format!("{}-peer-ca", self.resource)
    }

    /// The Secret with the CA of the client ports' certificate, and its key. No pod mounts it.
    pub(crate) fn server_ca_secret(&self) -> String {
        format!("{}-server-ca", self.resource)
    }

    /// The DNS names by which clients reach these pods: those of their Services, and of each pod.
    pub(crate) fn client_hosts(&self) -> Vec<String> {
        let Self {
            namespace,
            cluster_domain,
            ..
        } = self;
        let services = [
            Some(self.stateful_set()),
            self.cache.is_none().then(|| self.every_member_service()),
        ];
        let pods = format!("*.{}.{namespace}.svc", self.pods_service());
        let mut hosts = vec![format!("{pods}.{cluster_domain}"), pods];
        for service in services.into_iter().flatten() {
            let qualified = format!("{service}.{namespace}");
            hosts.extend([
                format!("{qualified}.svc.{cluster_domain}"),
                format!("{qualified}.svc"),
                qualified,
                service,
            ]);
        }
        hosts
    }

    /// Secret with the certificates between peers.
    pub(crate) fn peer_tls_secret(&self) -> String {
        format!("{}-peer-tls", self.resource)
    }

    /// Name of the ConfigMap with the pods' configuration. The name includes a hash of the configuration, so each
    /// revision has its own ConfigMap. A pod that restarts during an upgrade thus keeps its configuration, and a
    /// rollback restores image and configuration together.
    pub(crate) fn config_map(&self, config_hash: &str) -> String {
        format!("{}-config-{config_hash}", self.stateful_set())
    }

    /// The server name in every peer's certificate.
    pub(crate) fn server_name(&self) -> String {
        format!("{}.{}.svc", self.members_service(), self.namespace)
    }

    /// `host:port` where clients reach the group's leader, or these caches.
    pub(crate) fn client_address(&self, port: u16) -> String {
        format!("{}:{port}", self.client_host())
    }

    /// The DNS name of the clients' Service.
    pub(crate) fn client_host(&self) -> String {
        format!(
            "{}.{}.svc.{}",
            self.stateful_set(),
            self.namespace,
            self.cluster_domain
        )
    }

    /// Port at which these pods listen to their peers.
    pub(crate) const fn peer_port(&self) -> u16 {
        PEER_PORT.saturating_add(self.port_offset)
    }

    /// The admin port of these pods.
    pub(crate) const fn admin_port(&self) -> u16 {
        ADMIN_PORT.saturating_add(self.port_offset)
    }

    /// `host:port` where peers reach a member. The host is a name, because a pod's IP address changes.
    pub(crate) fn peer_address(&self, pod: &str) -> String {
        format!("{}:{}", self.host(pod), self.peer_port())
    }

    /// `host:port` of a member's admin port, by DNS name. Followers return the leader's when they redirect a request.
    pub(crate) fn admin_address(&self, pod: &str) -> String {
        format!("{}:{}", self.host(pod), self.admin_port())
    }

    fn host(&self, pod: &str) -> String {
        format!(
            "{pod}.{}.{}.svc.{}",
            self.pods_service(),
            self.namespace,
            self.cluster_domain
        )
    }

    /// The desired members (or edge caches) for this number of replicas.
    pub(crate) fn members(&self, replicas: i32) -> Vec<WantedMember> {
        (0..replicas)
            .map(|ordinal| {
                let name = self.pod(ordinal);
                WantedMember {
                    peer_address: self.peer_address(&name),
                    admin_address: self.admin_address(&name),
                    name,
                }
            })
            .collect()
    }
}
