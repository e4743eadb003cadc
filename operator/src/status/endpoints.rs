//! The URLs at which clients reach a group. Pure.

use std::net::{IpAddr, SocketAddr};

use operator_api::config::ServiceSettings;
use operator_api::resources::ClientEndpoint;

use crate::plan::Observed;
use crate::validate::Validated;

/// Maximum number of endpoints in the status schema.
const ENDPOINTS_MAX: usize = 32;

/// All endpoints. `balancer` has the addresses or names of the load balancer. `None` while no member of a hub says
/// its keyprint.
pub(crate) fn all(
    group: &Validated,
    observed: &Observed,
    balancer: &[String],
) -> Option<Vec<ClientEndpoint>> {
    let suffix = match group.agent.service {
        ServiceSettings::Adc(_) => {
            let statuses = observed
                .leader()
                .into_iter()
                .chain(observed.answers.values().flatten());
            let mut details = statuses.filter_map(|status| status.detail.as_ref());
            format!(
                "/?kp={}",
                details.find_map(|detail| detail.service_detail["keyprint"].as_str())?
            )
        }
        _ => String::new(),
    };
    let at = |host: &str, port| match host.parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    let virtual_ips = group
        .agent
        .leader_addresses()
        .map(|address| ("VirtualIP", Some(address.to_string())));
    let hosts = virtual_ips
        .chain(balancer.iter().map(|host| ("LoadBalancer", Some(host.clone()))))
        .chain([("Service", None)]);
    let mut endpoints = Vec::new();
    for (via, host) in hosts {
        for (scheme, port) in schemes(group) {
            let authority = host
                .as_ref()
                .map_or_else(|| group.names.client_address(port), |host| at(host, port));
            endpoints.push(ClientEndpoint {
                via: via.to_owned(),
                url: format!("{scheme}://{authority}{suffix}"),
            });
        }
    }
    endpoints.truncate(ENDPOINTS_MAX);
    Some(endpoints)
}

/// The URL of the group's main port inside the cluster.
pub(crate) fn of_service(group: &Validated) -> String {
    let url = schemes(group)
        .next()
        .map(|(scheme, port)| format!("{scheme}://{}", group.names.client_address(port)));
    url.unwrap_or_default()
}

/// The scheme and the number of each client port.
fn schemes(group: &Validated) -> impl Iterator<Item = (&'static str, u16)> {
    let web = |has_tls| if has_tls { "https" } else { "http" };
    let schemes = match &group.agent.service {
        ServiceSettings::Tftp(tftp) => vec![
            "tftp",
            web(tftp.http.as_ref().is_some_and(|http| http.tls.is_some())),
        ],
        ServiceSettings::Kv(kv) => vec![web(kv.tls.is_some())],
        ServiceSettings::Adc(_) => vec!["adcs"],
        ServiceSettings::Other(_) => Vec::new(),
    };
    schemes
        .into_iter()
        .zip(group.ports.iter().map(|port| port.service_port))
}
