//! Carries out the chat command `+set`, which shows and changes the hub's options in the group's configuration.

mod value;

use std::sync::Arc;

use adc_core::peer::Setting;
use anyhow::{Context as _, anyhow, bail};
use base::blocking;
use member::config::{ChangeError, LiveConfig};
use operator_api::ServiceKind;
use operator_api::admin::config::{ConfigShown, EditConfig, Writer};
use operator_api::config::Declaration;
use replication::{ConfigError, ProposeError};

use crate::server::Configure;

/// How many of their pairs of letters two names must share, from 0 to 1, for one to be suggested for the other.
const SIMILARITY_MIN: f64 = 0.5;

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
                    _ => Some(for_owner(&error)),
                },
            }
        })
    })
}

/// An error without the place of the option in a member's file, which an owner does not know.
fn for_owner(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    let prefixes = ["field service: ", "adc options ", "adc option "].into_iter();
    let text = prefixes.fold(text.as_str(), |text, prefix| {
        text.strip_prefix(prefix).unwrap_or(text)
    });
    format!("+set failed: {text}")
}

/// The declaration of an option that the hub's owners may see and change.
fn settable(option: &str) -> Option<&'static Declaration> {
    Declaration::of(ServiceKind::Adc, &format!("service.{option}"))
        .filter(|declared| declared.is_for_hub_owners && !option.contains('.'))
}

/// The declaration of an option that an owner has named, or why `+set` does not take it.
fn declared(option: &str) -> anyhow::Result<&'static Declaration> {
    if let Some(declared) = settable(option) {
        return Ok(declared);
    }
    if Declaration::of(ServiceKind::Adc, &format!("service.{option}")).is_some() {
        bail!("{option} cannot be shown or changed in the chat: use `quorate-agent config`");
    }
    // Pairs of letters also match with the words in another order, as in uhub's `max_users`.
    let plain = |name: &str| name.to_lowercase().replace(['_', '-'], "");
    let options = Declaration::of_service(ServiceKind::Adc)
        .iter()
        .filter(|declared| declared.is_for_hub_owners);
    let names = Vec::from_iter(options.map(Declaration::name));
    let rated = names
        .iter()
        .map(|name| (strsim::sorensen_dice(&plain(name), &plain(option)), name));
    match rated.max_by(|one, other| one.0.total_cmp(&other.0)) {
        Some((similarity, name)) if similarity >= SIMILARITY_MIN => {
            bail!("the hub has no option `{option}`. Did you mean {name}?")
        }
        _ => bail!("the hub has no option `{option}`. It has: {}", names.join(", ")),
    }
}

async fn set(live: LiveConfig, nick: &str, Setting { option, value }: Setting) -> anyhow::Result<String> {
    if !option.is_empty() {
        declared(&option)?;
    }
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
        let value = value::parse(declared(&option)?, &value).map_err(|mistake| anyhow!(mistake))?;
        edit.config.options.insert(name, value);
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
        _ => match settable(wanted).filter(|declared| !declared.default.is_null()) {
            Some(declared) => format!("{wanted}: {}, which is the default", declared.default),
            None => format!("{wanted} is not set."),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_option_gets_a_suggestion() {
        for (typed, hint) in [
            ("usersmax", "Did you mean usersMax?"),
            ("max_users", "Did you mean usersMax?"),
            ("usersMax=5", "Did you mean usersMax?"),
            ("MOTD", "Did you mean motd?"),
            ("colour", "It has: name, description, motd"),
            ("usersFile", "cannot be shown or changed"),
        ] {
            let error = declared(typed).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
    }
}
