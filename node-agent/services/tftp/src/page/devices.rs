//! The status page's tables of boot stages, of requests and of missed names.

use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use member::admin::PageParts;
use operator_api::admin::boot::BootDevice;
use operator_api::admin::devices::{Devices, DevicesQuery};
use serde_json::{Value, json};

use crate::admin::Adapter;

use member::page::{Now, Parts, Text, ago, write_table};

/// The number of devices whose stage the page shows. `quorate-agent devices ls` shows all.
const BOOTS_SHOWN: usize = 50;
/// The number of devices whose requests the page shows. `quorate-agent devices` shows more.
const DEVICES_SHOWN: usize = 20;
/// The number of requests that the page shows for each device: enough for one boot with iPXE.
const REQUESTS_SHOWN: usize = 10;

/// Returns the function that renders the tables.
pub(crate) fn parts(admin: Adapter) -> PageParts {
    Arc::new(move || {
        let admin = admin.clone();
        Box::pin(async move {
            let query = DevicesQuery {
                limit: Some(DEVICES_SHOWN),
                ..DevicesQuery::default()
            };
            let devices = admin.clone().history(query).await.ok();
            let boots = admin.overview(BOOTS_SHOWN).await.unwrap_or_default();
            let (mut parts, now) = (Parts::default(), Now::read());
            // Writing to a String cannot fail.
            write_boots(&mut parts.above_plots, &boots, now).ok();
            write_requests(&mut parts.below_details, devices.as_ref(), now).ok();
            parts
        })
    })
}

/// Writes one row for each device, in the given order.
fn write_boots(page: &mut String, boots: &[BootDevice], now: Now) -> fmt::Result {
    page.write_str("<section id=\"boots\">")?;
    if !boots.is_empty() {
        page.write_str(
            "<h2>Network boots</h2>\n<div class=\"card scroll\"><table>\n\
             <thead><tr><th>device</th><th>stage</th><th>boots</th><th>seen</th><th>reason</th></tr></thead>\n<tbody>\n",
        )?;
        boots
            .iter()
            .try_for_each(|device| write_boot(page, device, now))?;
        page.write_str("</tbody></table></div>\n")?;
    }
    if boots.len() == BOOTS_SHOWN {
        page.write_str("<p class=\"soft\"><code>quorate-agent devices ls</code> lists all devices.</p>\n")?;
    }
    page.write_str("</section>\n")
}

fn write_boot(page: &mut String, device: &BootDevice, now: Now) -> fmt::Result {
    let is_pending = device
        .assignment
        .as_ref()
        .is_some_and(|own| own.once && own.started_unix_ms.is_none());
    let (stage, class, reason) = match device.progress() {
        // Any such stage is that of a boot from before the assignment.
        ("" | "local" | "started", _) if is_pending => ("pending", "pending", ""),
        (stage, "") => (stage, if is_pending { "pending" } else { "plain" }, ""),
        ("expired", reason) => ("expired", "soft", reason),
        (stage, reason) => (stage, "bad", reason),
    };
    let seen = device
        .seen_unix_ms()
        .map(|seen| ago(Duration::from_millis(now.unix_ms.saturating_sub(seen))));
    writeln!(
        page,
        "<tr><th>{}</th><td class=\"stage {class}\">{}</td><td>{}</td><td class=\"soft\">{}</td><td>{}</td></tr>",
        Text(&device.name),
        Text(stage),
        Text(&device.boots()),
        seen.unwrap_or_default(),
        Text(reason),
    )
}

/// Writes the request history, folded.
fn write_requests(page: &mut String, devices: Option<&Devices>, now: Now) -> fmt::Result {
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
    page.write_str("<details id=\"devices\"><summary>Request history</summary>\n")?;
    write_table(page, "Recent requests, by device", &Vec::from_iter(requests), now)?;
    write_table(page, "Names most often missed", &missed, now)?;
    page.write_str("</details>\n")
}
