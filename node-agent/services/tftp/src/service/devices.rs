//! Connects the history of devices to the admin API (`/v1/devices`).

use std::net::IpAddr;
use std::sync::Arc;

use operator_api::admin::devices::{
    DEVICES_MAX, DeviceRequest, DeviceRequests, Devices, DevicesQuery, MISSED_MAX, MissedName,
};
use operator_api::config::ProxyDhcp;
use tftp_server::boot::Mac;
use tftp_server::boot::history::{DeviceHistory, Protocol, RequestRecord};
use tftp_server::dhcp::ProxyDhcpOptions;
use tftp_server::requests::Metrics;
use tokio::sync::watch;

use crate::routes::devices;

pub(super) fn history(
    metrics: Metrics,
    dhcp: watch::Receiver<Option<ProxyDhcpOptions>>,
) -> devices::DeviceHistory {
    Arc::new(move |query: &DevicesQuery| {
        let history = metrics.history();
        let mut devices = history.devices();
        devices.retain(|device| is_selected(device, &query.matching));
        let limit = query.limit.unwrap_or(DEVICES_MAX).min(DEVICES_MAX);
        let missed = history.missed().into_iter().take(MISSED_MAX);
        let missed = missed.map(|missed| MissedName {
            name: missed.name,
            requests: missed.requests,
            devices: missed.clients,
        });
        Devices {
            omitted: devices.len().saturating_sub(limit),
            devices: devices.into_iter().take(limit).map(device).collect(),
            missed: missed.collect(),
            proxy_dhcp: dhcp.borrow().as_ref().map(|dhcp| ProxyDhcp {
                answer_all: dhcp.answers_all,
            }),
        }
    })
}

/// Phones use no ProxyDHCP, but request files that are named after their MAC address.
fn is_selected(device: &DeviceHistory, matching: &str) -> bool {
    if let Ok(address) = matching.parse::<IpAddr>() {
        return device
            .requests
            .iter()
            .any(|request| request.address == Some(address));
    }
    let mac = Mac::parse(matching);
    let plain = |text: &str| match mac {
        Some(_) => text.to_lowercase().replace([':', '-', '.'], ""),
        None => text.to_lowercase(),
    };
    let matching = plain(matching);
    mac.is_some() && device.mac == mac
        || device
            .requests
            .iter()
            .any(|request| plain(&request.name).contains(&matching))
}

fn device(device: DeviceHistory) -> DeviceRequests {
    DeviceRequests {
        mac: device.mac.map(|mac| mac.to_string()),
        address: device.address,
        requests: device.requests.into_iter().map(request).collect(),
    }
}

fn request(record: RequestRecord) -> DeviceRequest {
    let protocol = match record.protocol {
        Protocol::Dhcp => "dhcp",
        Protocol::Tftp => "tftp",
        Protocol::Http => "http",
    };
    DeviceRequest {
        unix_ms: record.unix_ms,
        protocol: protocol.to_owned(),
        name: record.name,
        file: record.file,
        bytes: record.bytes,
        size: record.size,
        end: record.end,
        reason: record.reason,
    }
}
