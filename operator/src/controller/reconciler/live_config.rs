//! Sends the resource's options, and the files that they name, to the group's leader, once its pods are ready for them.

use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::{Api, Client, ResourceExt as _};
use operator_api::ServiceKind;
use operator_api::admin::config::ApplyConfig;
use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, STORED};

use super::GroupReconciler;
use crate::apply::Apply;
use crate::kinds::{Group, StoredFile, WEB_PORT_NAME};
use crate::lapses::Lost;
use crate::members::{AdminEndpoint, StepError};
use crate::memory::ResourceState;
use crate::names::{TOKENS_OPTION, default_user};
use crate::plan::{self, Observed};
use crate::status::events;
use crate::validate::{Validated, hash, restrictions};

/// Keeps the number of the Services' HTTP port until the leader speaks the protocol that the new number is meant for. Its pod
/// may never start, as with a mistyped Secret.
pub(super) async fn keep_web_port(
    client: &Client,
    group: &mut Validated,
    observed: &Observed,
) -> Result<(), Apply> {
    if !plan::live_config::awaits_web_protocol(group, observed) {
        return Ok(());
    }
    let services = Api::<Service>::namespaced(client.clone(), &group.names.namespace);
    let standing = services
        .get_opt(&group.names.resource)
        .await
        .map_err(|source| Apply::Api {
            what: "reading the Service".to_owned(),
            source,
        })?;
    let ports = standing
        .and_then(|service| service.spec?.ports)
        .unwrap_or_default();
    let web = ports
        .iter()
        .find(|port| port.name.as_deref() == Some(WEB_PORT_NAME));
    let number = web.and_then(|port| u16::try_from(port.port).ok());
    let of_caches = group.caches.iter_mut().flat_map(|caches| &mut caches.ports);
    for port in group
        .ports
        .iter_mut()
        .chain(of_caches)
        .filter(|port| port.name == WEB_PORT_NAME)
    {
        port.service_port = number.unwrap_or(port.service_port);
    }
    Ok(())
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Sends the configuration. The group keeps its copy of a file whose object is missing, which is then the error.
    pub(super) async fn send_config(&self, memory: &mut ResourceState, token: &str) -> Result<(), Apply> {
        if self.plan.is_hibernation() {
            return Ok(());
        }
        let (mut config, mut found) = (GroupConfig::of_member(&self.group.agent, true), Ok(()));
        for file in self.resource.stored_files() {
            if let Some(content) = read(&self.context.shared.client, self.group, file).await? {
                config.store(file.option, content);
                continue;
            }
            // The copies that the kubelet has mounted may hold a revoked password.
            config.options.insert(file.option.to_owned(), STORED.into());
            let kind = if file.is_secret { "Secret" } else { "ConfigMap" };
            found = Err(Apply::MissingFile {
                object: format!("{kind} {}", file.object),
                key: file.key.to_owned(),
            });
        }
        plan::live_config::withhold_unmounted(&mut config, self.group, self.observed);
        let must_send = plan::live_config::must_send(self.group, self.observed, &self.plan);
        let Some(leader) = self.leader().filter(|_| must_send) else {
            return found;
        };
        found.and(match K::SERVICE {
            ServiceKind::Kv => self.send_with_users(config, (&leader, token), memory).await,
            _ => self.send(config, (&leader, token), memory).await,
        })
    }

    /// Sends the configuration, unless the group is known to have it.
    pub(super) async fn send(
        &self,
        mut config: GroupConfig,
        (endpoint, token): (&AdminEndpoint, &str),
        memory: &mut ResourceState,
    ) -> Result<(), Apply> {
        let detail = self.observed.leader().and_then(|leader| leader.detail.as_ref());
        let (group_id, content) = (
            detail.and_then(|detail| detail.group_id.as_ref()),
            serde_json::json!(config),
        );
        let sent = |version| Some(hash(&format!("{content} {token} {group_id:?} {version}")));
        let version = detail
            .and_then(|detail| detail.config.as_ref())
            .map_or(0, |status| status.version);
        if memory.sent_config == sent(version) {
            return Ok(());
        }
        let held = self.keep_closed(&mut config, (endpoint, token)).await?;
        let map_rank = restrictions::map_rank(&config);
        let request = ApplyConfig {
            config: Some(config),
            if_version: None,
            take_over: false,
            comment: format!("generation {}", self.group.generation.unwrap_or_default()),
        };
        let applied = self
            .context
            .shared
            .members
            .apply_config(endpoint, &request, token)
            .await;
        let applied = applied.map_err(Apply::Config)?;
        memory.map_rank = map_rank;
        (memory.sent_config, memory.committed_version) = (
            sent(applied.version).filter(|_| held.is_none()),
            Some(applied.version),
        );
        if !applied.changed.is_empty() {
            let note = format!(
                "version {} of the configuration changes {}",
                applied.version,
                applied.changed.join(", ")
            );
            self.publish(&events::normal("Reconfigured", &note)).await;
        }
        held.map_or(Ok(()), |why| Err(Apply::Held(why)))
    }

    /// Gives `config` the group's restrictions that it lacks without a statement, and says why. The last valid spec does not
    /// show an emptied file, and its record may have been deleted.
    async fn keep_closed(
        &self,
        config: &mut GroupConfig,
        (leader, token): (&AdminEndpoint, &str),
    ) -> Result<Option<String>, Apply> {
        let (shared, mut held) = (&self.context.shared, None);
        let current = match shared
            .members
            .client(leader, Some(token.to_owned()))
            .config(None)
            .await
        {
            Ok(shown) if !shown.is_from_files => shown.config,
            // A deleted resource's version cannot be decrypted, and the preflight has checked its restrictions.
            Ok(_) | Err(admin_client::ClientError::Refused { .. }) => return Ok(None),
            Err(error) => return Err(Apply::Config(StepError::new(&leader.name, error))),
        };
        // Only a store without the field `tokens` gets this user, so its tokens are a default that `access` takes away.
        let first_user = plan::kv_users::token_name(&default_user(&self.resource.name_any()));
        let tokens = current.files.get(TOKENS_OPTION);
        let has_default_tokens = tokens.is_some_and(|text| text.contains(&format!("\"{first_user}\"")));
        for lapse in Lapse::between(&current, config)
            .into_iter()
            .filter(|lapse| lapse.opens)
        {
            let stored = crate::accepted::stored::<K>(&shared.client, self.resource.meta()).await;
            let stored = stored.unwrap_or_default();
            if lapse.field == TOKENS_OPTION && has_default_tokens && stored["spec"]["access"] == "Open" {
                continue;
            }
            let option = lapse.option().to_owned();
            if let Some(why) = Lost::from(lapse).why_held(&stored) {
                config.copy(&option, &current);
                held = Some(why);
            }
        }
        Ok(held)
    }
}

/// Reads a file's text; `None` if its object or its key does not exist.
pub(super) async fn read(
    client: &Client,
    group: &Validated,
    file: StoredFile<'_>,
) -> Result<Option<String>, Apply> {
    let (client, namespace) = (client.clone(), &group.names.namespace);
    let failed = |source| Apply::Api {
        what: format!("reading {} for {}", file.object, file.option),
        source,
    };
    let bytes = if file.is_secret {
        let secret = Api::<Secret>::namespaced(client, namespace)
            .get_opt(file.object)
            .await
            .map_err(failed)?;
        secret
            .and_then(|secret| secret.data?.remove(file.key))
            .map(|bytes| bytes.0)
    } else {
        let map = Api::<ConfigMap>::namespaced(client, namespace)
            .get_opt(file.object)
            .await
            .map_err(failed)?;
        map.and_then(|map| {
            let text = map.data.and_then(|mut data| data.remove(file.key));
            text.map(String::into_bytes)
                .or_else(|| Some(map.binary_data?.remove(file.key)?.0))
        })
    };
    Ok(bytes.map(|bytes| base::bytes::escape(&base::strip_bom(bytes)).into_owned()))
}
