//! The status page's tables of boot stages, of requests and of missed names.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use operator_api::admin::boot::BootDevice;
use operator_api::admin::devices::Devices;
use serde_json::{Value, json};

use super::Now;
use super::detail::write_table;

/// The number of devices that the page shows. `quorate-agent devices` shows more.
pub const DEVICES_SHOWN: usize = 20;
/// The number of requests that the page shows for each device: enough for one boot with iPXE.
const REQUESTS_SHOWN: usize = 10;

pub(super) fn write(
    page: &mut String,
    devices: Option<&(Devices, Vec<BootDevice>)>,
    now: Now,
) -> fmt::Result {
    let Some((devices, boots)) = devices else {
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
    if !boots.is_empty() {
        write_table(page, "Network boots", &stages(boots), now)?;
    }
    write_table(page, "Recent requests, by device", &Vec::from_iter(requests), now)?;
    write_table(page, "Names most often missed", &missed, now)?;
    page.write_str("</section>\n")
}

/// One row for each device. A device may be listed twice: as recently booted, and as waiting.
fn stages(boots: &[BootDevice]) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let rows = boots
        .iter()
        .filter(|device| seen.insert(&device.name))
        .map(|device| {
            let (stage, reason) = device.progress();
            json!({
                "device": device.name,
                "boots": device.boots(),
                "stage": stage,
                "reason": reason,
                "unixMs": device.stage.as_ref().map(|stage| stage.unix_ms),
            })
        });
    rows.collect()
}
