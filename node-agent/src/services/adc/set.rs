//! Carries out the chat command `+set`, which shows and changes the hub's options in the group's configuration.

use std::sync::Arc;

use adc::peer::Setting;
use adc::server::Configure;
use anyhow::{Context as _, ensure};
use base::blocking;
use member_config::{ChangeError, LiveConfig};
use operator_api::ServiceKind;
use operator_api::admin::config::{ApplyConfig, ConfigShown};
use operator_api::config::Declaration;
use replication::{ConfigError, ProposeError};
use serde_json::Value;

pub(super) fn configure(config: LiveConfig) -> Configure {
    Arc::new(move |nick, setting| {
        let config = config.clone();
        Box::pin(async move {
            match set(config, &nick, setting).await {
                Ok(response) => Some(response),
                Err(error) => match error.downcast_ref() {
                    Some(
                        ChangeError::NotLeader
                        | ChangeError::Log(ConfigError::Propose(ProposeError::NotLeader { .. })),
                    ) => None,
                    _ => Some(format!("+set failed: {error:#}")),
                },
            }
        })
    })
}

/// The declaration of an option that the hub's owners may see and change.
fn settable(option: &str) -> Option<&'static Declaration> {
    Declaration::of(ServiceKind::Adc, &format!("service.{option}"))
        .filter(|declared| declared.is_for_hub_owners && !option.contains('.'))
}

async fn set(live: LiveConfig, nick: &str, Setting { option, value }: Setting) -> anyhow::Result<String> {
    ensure!(
        option.is_empty() || Declaration::of(ServiceKind::Adc, &format!("service.{option}")).is_some(),
        "the hub has no option `{option}`"
    );
    ensure!(
        option.is_empty() || settable(&option).is_some(),
        "{option} cannot be shown or changed in the chat: use `quorate-agent config`"
    );
    let reader = live.clone();
    let shown = blocking(move || reader.shown(None))
        .await
        .context("reading the configuration")??;
    let Some(value) = value else {
        return Ok(show(&shown, &option));
    };
    let (mut config, name) = (shown.config, format!("service.{option}"));
    // The operator's configuration must not be edited here. Without this flag, `change` refuses and says so.
    config.is_managed = false;
    if value == "-" {
        config.options.remove(&name);
    } else {
        let parsed = serde_json::from_str(&value)
            .ok()
            .filter(|_| !settable(&option).is_some_and(|declared| declared.is_text));
        if let Some(repeated) = parsed
            .as_ref()
            .and_then(|_| member_config::syntax::repeated_in_json(&value))
        {
            anyhow::bail!(repeated);
        }
        config
            .options
            .insert(name, parsed.unwrap_or(Value::String(value)));
    }
    let request = ApplyConfig {
        config: Some(config),
        if_version: Some(shown.version),
        comment: format!("+set by {nick}"),
    };
    let applied = live.change(request).await?;
    let mut response = if applied.changed.is_empty() {
        format!("{option} is unchanged.")
    } else {
        format!(
            "Changed {option} in version {} of the configuration.",
            applied.version
        )
    };
    if shown.is_from_files && applied.is_new {
        response += "\nThe group now keeps all options, the users file and the certificate. After editing those files, \
                     run `quorate-agent config apply`.";
    }
    Ok(response)
}

/// Lists one option, or all that differ from their defaults.
fn show(shown: &ConfigShown, wanted: &str) -> String {
    let lines = shown.config.options.iter().filter_map(|(name, value)| {
        let option = name
            .strip_prefix("service.")
            .filter(|option| settable(option).is_some())?;
        (wanted.is_empty() || wanted == option).then(|| format!("{option}: {value}"))
    });
    match Vec::from_iter(lines).join("\n") {
        text if !text.is_empty() => text,
        _ if wanted.is_empty() => "All options have their defaults.".to_owned(),
        _ => format!("{wanted} is not set."),
    }
}
