//! The common shape of TFTP failover tests: start a download, inject a fault halfway, and check that the file is
//! identical.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::clock::{DEADLINE, eventually, now};
use crate::gaps::Conversation;
use crate::group::Group;
use crate::proxy::{Link, Proxy};
use crate::{Client, data};

/// Timeout of a disturbed download. It allows for curl's 72 s retransmission timeout, although failover does not depend
/// on it.
pub const DOWNLOAD_WITHIN: Duration = Duration::from_secs(240);

/// Observations from a disturbed download that ended with an identical file.
#[derive(Debug, Clone)]
pub struct DisturbedDownload {
    /// When the first disturbance began.
    pub since: Instant,
    /// What the client saw.
    pub seen: Conversation,
}

/// A fault to inject once a fraction (0 to 1) of the file has been sent.
pub type Disturbance<'a> = (f64, &'a mut dyn FnMut() -> anyhow::Result<()>);

/// Downloads `name` through a proxy, injects each fault when its fraction has been sent, and compares the file.
///
/// Fails if the download finishes before the last fault, because the test would then prove nothing.
pub fn disturbed_download(
    group: &Group,
    client: Client,
    name: &str,
    content: &[u8],
    disturbances: &mut [Disturbance<'_>],
) -> anyhow::Result<DisturbedDownload> {
    let what = || format!("{} downloading {name}", client.name());
    let proxy = Proxy::start(group.tftp_port(), Link::default())?;
    let triggers: Vec<_> = disturbances
        .iter()
        .map(|(part, _)| proxy.at_block(block_at(client, content, *part)))
        .collect();
    let local = group.scratch().join("download");
    std::fs::remove_file(&local).ok();
    let mut download = client.start(proxy.port(), name, &local)?;
    let mut since = None;
    for ((part, disturb), trigger) in disturbances.iter_mut().zip(triggers) {
        trigger.recv_timeout(DOWNLOAD_WITHIN).with_context(|| {
            format!(
                "{} never came to {part} of it: {}",
                what(),
                download.process().output()
            )
        })?;
        since.get_or_insert_with(now);
        disturb().with_context(what)?;
        ensure!(
            download.process().ended()?.is_none(),
            "{} was over before it was disturbed",
            what()
        );
    }
    download
        .ends_identical(content, DOWNLOAD_WITHIN)
        .with_context(what)?;
    Ok(DisturbedDownload {
        since: since.unwrap_or_else(now),
        seen: proxy.conversation()?,
    })
}

/// Downloads `name` straight from the group, without a proxy, and lets `disturb` happen once half of the file
/// has arrived on the client's disk.
pub fn disturbed_download_without_proxy(
    group: &Group,
    client: Client,
    name: &str,
    content: &[u8],
    disturb: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let what = || format!("{} downloading {name} without a proxy", client.name());
    let mut download = group.start_download(client, name)?;
    eventually("half of the file has arrived", DOWNLOAD_WITHIN, || {
        ensure!(
            download.arrived() >= content.len() as u64 / 2,
            "{} bytes have arrived",
            download.arrived()
        );
        Ok(())
    })
    .with_context(what)?;
    disturb().with_context(what)?;
    download
        .ends_identical(content, DOWNLOAD_WITHIN)
        .with_context(what)
}

/// Waits until more than `bytes` of a download have arrived in the file `local`.
pub fn await_arrival(local: &Path, bytes: usize) -> anyhow::Result<()> {
    eventually("the download is under way", DEADLINE, || {
        let arrived = std::fs::metadata(local)?.len();
        ensure!(arrived > bytes as u64, "{arrived} bytes have arrived");
        Ok(())
    })
}

/// Stores `content` and waits until it is served: the usual start of a test.
pub fn serve(group: &Group, name: &str, seed: u64, len: usize) -> anyhow::Result<Vec<u8>> {
    let content = data::random_bytes(seed, len);
    group.put(name, &content)?;
    group
        .fetch(Client::Curl { block_size: 8192 }, name, &content)
        .context("the first download")?;
    Ok(content)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "a part of a number of blocks far below 2^52"
)]
fn block_at(client: Client, content: &[u8], part: f64) -> u64 {
    (part * (content.len() / client.block_size()) as f64) as u64
}
