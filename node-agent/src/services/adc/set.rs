//! Carries out the chat command `+set`, which shows and changes the hub's options in the group's configuration.

use std::sync::Arc;

use adc::peer::Setting;
use adc::server::Configure;
use anyhow::{Context as _, ensure};
use base::blocking;
use member_config::{ChangeError, LiveConfig};
use operator_api::ServiceKind;
use operator_api::admin::config::{ConfigShown, EditConfig, Writer};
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
    let Some(value) = value else {
        let shown = blocking(move || live.shown(None))
            .await
            .context("reading the configuration")??;
        return Ok(show(&shown, &option));
    };
    let (mut edit, name) = (EditConfig::default(), format!("service.{option}"));
    (edit.writer, edit.comment) = (Writer::Set, format!("+set by {nick}"));
    edit.named.insert(name.clone());
    if value != "-" {
        let parsed = serde_json::from_str(&value)
            .ok()
            .filter(|_| !settable(&option).is_some_and(|declared| declared.is_text));
        if let Some(repeated) = parsed
            .as_ref()
            .and_then(|_| member_config::syntax::repeated_in_json(&value))
        {
            anyhow::bail!(repeated);
        }
        edit.config
            .options
            .insert(name, parsed.unwrap_or(Value::String(value)));
    }
    let edited = live.edit(edit).await?;
    Ok(match edited.changes.is_empty() {
        true => format!("{option} is unchanged."),
        false => format!(
            "Changed {option} in version {} of the configuration.",
            edited.version
        ),
    })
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
