//! The status page's tables of devices and of missed names.

use std::fmt::{self, Write};

use operator_api::admin::devices::Devices;
use serde_json::{Value, json};

use super::Now;
use super::detail::write_table;

/// The number of devices that the page shows. `quorate-agent devices` shows more.
pub const DEVICES_SHOWN: usize = 20;
/// The number of requests that the page shows for each device: enough for one boot with iPXE.
const REQUESTS_SHOWN: usize = 10;

pub(super) fn write(page: &mut String, devices: Option<&Devices>, now: Now) -> fmt::Result {
    let Some(devices) = devices else {
        return Ok(());
    };
    let requests = devices.devices.iter().flat_map(|device| {
        device.requests.iter().rev().take(REQUESTS_SHOWN).map(|request| {
            json!({
                "device": device.label(),
                "unixMs": request.unix_ms,
                "request": format!("{} {}", request.protocol, request.name),
                "response": format!("{}{}", request.file, request.reason),
                "result": request.end,
                "bytes": (request.size > 0).then_some(request.bytes),
                "size": (request.size > 0).then_some(request.size),
            })
        })
    });
    let missed: Vec<Value> = devices.missed.iter().map(|missed| json!(missed)).collect();
    page.write_str("<section id=\"devices\">")?;
    write_table(page, "Recent requests, by device", &Vec::from_iter(requests), now)?;
    write_table(page, "Names most often missed", &missed, now)?;
    page.write_str("</section>\n")
}
