//! The body of `GET /v1/devices`: which device requested which file from a TFTP group.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::config::ProxyDhcp;

/// The query of `GET /v1/devices`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DevicesQuery {
    /// Selects the devices with this MAC or IP address, or with this text in a requested name. Empty selects all.
    pub matching: String,
    /// Maximum number of devices. Default and upper bound: [`DEVICES_MAX`].
    pub limit: Option<usize>,
}

/// Maximum number of devices in a response.
pub const DEVICES_MAX: usize = 200;
/// Maximum number of missed names in a response.
pub const MISSED_MAX: usize = 20;

/// The recent requests of devices, as one member knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Devices {
    /// The selected devices, the most recently active first.
    pub devices: Vec<DeviceRequests>,
    /// How many further devices the limit has left out.
    pub omitted: usize,
    /// The names that matched no file, the most often requested first.
    pub missed: Vec<MissedName>,
    /// The ProxyDHCP options in force; `None` if it is off.
    pub proxy_dhcp: Option<ProxyDhcp>,
}

/// One device's recent requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceRequests {
    /// The MAC address, if the device has used ProxyDHCP or a boot profile.
    pub mac: Option<String>,
    /// The latest IP address, if the device had one.
    pub address: Option<IpAddr>,
    /// The requests, oldest first.
    pub requests: Vec<DeviceRequest>,
}

/// One request of a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceRequest {
    /// When it arrived, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// `dhcp`, `tftp` or `http`.
    pub protocol: String,
    /// The name that the device asked for, cut at 200 bytes. For DHCP, the kind of client.
    pub name: String,
    /// The file that was sent, offered or stored. Empty if there is none.
    pub file: String,
    /// The bytes that were transferred. 0 until the transfer has ended.
    pub bytes: u64,
    /// The bytes of a complete transfer.
    pub size: u64,
    /// How it ended, as one word such as `complete` or `not_found`; `started` until then.
    pub end: String,
    /// Details of a refusal. May be empty.
    pub reason: String,
}

/// A name that matched no file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MissedName {
    /// The name that devices asked for.
    pub name: String,
    /// How many of the recent requests asked for it.
    pub requests: usize,
    /// How many devices sent those requests.
    pub devices: usize,
}

impl DeviceRequests {
    /// The MAC address and the IP address, as far as they are known.
    #[must_use]
    pub fn label(&self) -> String {
        let address = self.address.map(|address| address.to_string());
        Vec::from_iter(self.mac.clone().into_iter().chain(address)).join(" ")
    }
}
