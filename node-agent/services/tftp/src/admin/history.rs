//! Connects the history of devices to the admin API (`/v1/devices`).

use std::net::IpAddr;

use member::admin::{ErrorResponse, Outcome, StatusCode};
use operator_api::admin::devices::{
    DEVICES_MAX, DeviceRequest, DeviceRequests, Devices, DevicesQuery, MISSED_MAX, MissedName,
};
use tftp_server::boot::Mac;
use tftp_server::boot::history::{DeviceHistory, Protocol, RequestRecord};

use super::Adapter;

impl Adapter {
    /// Which device has requested which file.
    pub(crate) async fn history(self, query: DevicesQuery) -> Outcome<Devices> {
        let listed = base::blocking(move || self.select(&query)).await;
        listed.map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }

    fn select(&self, query: &DevicesQuery) -> Devices {
        let (history, settings) = (self.metrics.history(), self.controls.settings());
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
            // An edge cache takes the group's options, but runs no ProxyDHCP.
            proxy_dhcp: settings.declared.proxy_dhcp.filter(|_| !self.is_cache),
        }
    }
}

/// Phones use no ProxyDHCP, but request files that are named after their MAC address.
fn is_selected(device: &DeviceHistory, matching: &str) -> bool {
    let mut requests = device.requests.iter();
    if let Ok(address) = matching.parse::<IpAddr>() {
        return requests.any(|request| request.address == Some(address));
    }
    let mac = Mac::parse(matching);
    let plain = |text: &str| match mac {
        Some(_) => text.to_lowercase().replace([':', '-', '.'], ""),
        None => text.to_lowercase(),
    };
    let matching = plain(matching);
    mac.is_some() && device.mac == mac || requests.any(|request| plain(&request.name).contains(&matching))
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
