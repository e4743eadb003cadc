//! Former public items, kept so that existing programs compile.

use member_config::service::{configure, with_options};
use operator_api::config::{ServiceConfig, ServiceKind};
use serde_json::{Map, Value};

use crate::services::{LocalMember, local_config};

/// Use [`configure`].
#[doc(hidden)]
pub fn machine_config(
    service: ServiceKind,
    member: &LocalMember<'_>,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceConfig> {
    let settings = match service {
        ServiceKind::Adc => configure(service, &member.listeners(), options),
        _ => with_options(&local_config(service, member)?, options),
    };
    settings.map(ServiceConfig::from)
}
