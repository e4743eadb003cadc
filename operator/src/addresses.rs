//! The one list of the addresses at which clients reach a group. The certificate's names, `status.endpoints` and the users'
//! Secrets all follow from it, so that each URL that the operator publishes passes the check of its certificate. Pure.

use std::net::{IpAddr, SocketAddr};

use operator_api::config::ServiceSettings;
use operator_api::resources::ClientEndpoint;

use crate::validate::Validated;

/// The `via` of the address that only clients in the cluster reach.
const SERVICE: &str = "Service";

/// A group's addresses, the most widely reachable first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Addresses(Vec<Address>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    via: &'static str,
    /// An IP address or a DNS name.
    host: String,
}

impl Addresses {
    /// `balancer` has the addresses or names of the load balancer.
    pub(crate) fn of(group: &Validated, balancer: &[String]) -> Self {
        let virtual_ips = group
            .agent
            .leader_addresses()
            .map(|address| ("VirtualIP", address.to_string()));
        let all = virtual_ips
            .chain(balancer.iter().map(|host| ("LoadBalancer", host.clone())))
            .chain([(SERVICE, group.names.client_host())]);
        Self(all.map(|(via, host)| Address { via, host }).collect())
    }

    /// The URL of each client port at each address.
    pub(crate) fn endpoints<'a>(&'a self, group: &'a Validated) -> impl Iterator<Item = ClientEndpoint> + 'a {
        self.0.iter().flat_map(|Address { via, host }| {
            schemes(group).map(move |(scheme, port)| ClientEndpoint {
                via: (*via).to_owned(),
                url: match host.parse::<IpAddr>() {
                    Ok(address) => format!("{scheme}://{}", SocketAddr::new(address, port)),
                    Err(_) => format!("{scheme}://{host}:{port}"),
                },
            })
        })
    }

    /// The URL of a store for clients in the cluster, and its URLs for others, separated by commas.
    pub(crate) fn of_store(&self, group: &Validated) -> [String; 2] {
        [true, false].map(|is_inner| {
            let endpoints = self
                .endpoints(group)
                .filter(|endpoint| (endpoint.via == SERVICE) == is_inner);
            Vec::from_iter(endpoints.map(|endpoint| endpoint.url)).join(",")
        })
    }

    /// The names for the client ports' certificate: these, the other names of the group's Services and pods, and `further` ones.
    pub(crate) fn certified(&self, group: &Validated, further: &[String]) -> Vec<String> {
        let mut hosts = Vec::from_iter(group.sets().flat_map(|set| set.names.client_hosts()));
        // For a port forward, and for commands in a pod.
        let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        for host in self
            .0
            .iter()
            .map(|address| &address.host)
            .chain(&local)
            .chain(further)
        {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        hosts
    }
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
