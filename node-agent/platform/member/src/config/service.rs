//! The configuration of a service outside Kubernetes: its defaults, overridden by the user's options.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use operator_api::config::{
    AdcFrontends, AdcSettings, KvSettings, ServiceKind, ServiceSettings, TftpSettings,
};
use serde_json::{Map, Value};

/// The settings that follow from a member's machine.
#[derive(Debug, Clone, Copy)]
pub struct Listeners<'a> {
    /// The address where the leader serves clients.
    pub leader: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own: Option<SocketAddr>,
    /// The file with the key that encrypts the hub's passwords.
    pub password_key_file: &'a Path,
}

/// Builds the configuration of a service.
///
/// # Errors
/// When an option is unknown or has the wrong type.
pub fn configure(
    kind: ServiceKind,
    member: &Listeners<'_>,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceSettings> {
    let own = member.own.unwrap_or(member.leader);
    match kind {
        ServiceKind::Tftp => with_options(&ServiceSettings::Tftp(TftpSettings::at(member.leader)), options),
        ServiceKind::Kv => with_options(&ServiceSettings::Kv(KvSettings::at(member.leader, own)), options),
        ServiceKind::Adc => {
            let mut config = hub(options, member.leader)?;
            config.member_listen = member
                .own
                .filter(|_| config.frontends == AdcFrontends::EveryMember);
            config
                .password_key_file
                .get_or_insert_with(|| member.password_key_file.to_owned());
            Ok(ServiceSettings::Adc(Box::new(config)))
        }
    }
}

/// Overrides the top-level fields of `config` with those `options` that are not null.
pub fn with_options(
    config: &ServiceSettings,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceSettings> {
    ensure!(
        options.len() <= crate::config::lines::FIELDS_MAX,
        "it has {} fields, which is more than there are options",
        options.len()
    );
    let mut config = serde_json::to_value(config)?;
    if let Some(fields) = config.as_object_mut() {
        // One by one, because serde's errors name no field of a tagged union.
        for (name, value) in options.into_iter().filter(|(_, value)| !value.is_null()) {
            fields.insert(name.clone(), value);
            serde_json::from_value::<ServiceSettings>(fields.clone().into())
                .with_context(|| format!("option {}", name.escape_debug()))?;
        }
    }
    Ok(serde_json::from_value(config)?)
}

/// Builds the configuration of a hub that serves clients at `listen`.
pub fn hub(mut fields: Map<String, Value>, listen: SocketAddr) -> anyhow::Result<AdcSettings> {
    fields.insert("listen".to_owned(), listen.to_string().into());
    if listen.ip().is_loopback() {
        // All users connect from loopback, so disable the per-address limit by default.
        fields
            .entry("connectionsPerAddressMax")
            .or_insert_with(|| 0.into());
    }
    let blank = ServiceSettings::Adc(serde_json::from_value(serde_json::json!({"listen": listen}))?);
    let ServiceSettings::Adc(config) = with_options(&blank, fields)? else {
        bail!("field kind: it must be adc");
    };
    config.validate().map_err(|reason| anyhow!(reason))?;
    Ok(*config)
}
