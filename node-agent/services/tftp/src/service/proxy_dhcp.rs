//! Runs ProxyDHCP beside the TFTP service, with the options of the configuration in force.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use member::config::Effective;
use member::service::Started;
use operator_api::MemberConfig;
use operator_api::config::ServiceSettings;
use tftp_server::dhcp::{ProxyDhcp, ProxyDhcpOptions, ServerAddress};
use tokio::sync::watch;

use crate::admin::Adapter;

/// Adds ProxyDHCP to a service that is ready to run.
pub(super) fn beside(started: Started, admin: Adapter) -> Started {
    let (updates, current) = watch::channel(options(&started.config.effective().config));
    let server = ProxyDhcp::new(admin.replica, admin.controls, admin.metrics).serve(current);
    let (served, reconfigure) = (started.serving, started.reconfigure);
    Started {
        reconfigure: Arc::new(move |effective: &Effective| {
            reconfigure(effective)?;
            let options = options(&effective.config);
            updates.send_if_modified(|current| std::mem::replace(current, options.clone()) != options);
            Ok(())
        }),
        serving: Box::pin(async move {
            tokio::select! {
                ended = served => ended,
                never = server => match never {},
            }
        }),
        ..started
    }
}

/// An edge cache takes the group's options but runs no ProxyDHCP, because it could not record a one-time boot.
fn options(config: &MemberConfig) -> Option<ProxyDhcpOptions> {
    let ServiceSettings::Tftp(tftp) = &config.service else {
        return None;
    };
    let configured = tftp.proxy_dhcp.filter(|_| config.cache.is_none())?;
    let virtual_ips = Vec::from_iter(config.leader_addresses().filter_map(|address| match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }));
    let own = match tftp.listen.ip().to_canonical() {
        IpAddr::V4(address) => address,
        IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
    };
    let plain_http = tftp.http.as_ref().filter(|http| http.tls.is_none());
    Some(ProxyDhcpOptions {
        answers_all: configured.answer_all,
        address: match virtual_ips.is_empty() {
            true => ServerAddress::Own(own),
            false => ServerAddress::Virtual(virtual_ips),
        },
        tftp_port: tftp.listen.port(),
        http: plain_http.map(|http| http.listen),
    })
}
