//! The client that probes all the time, and records the verdict beside each probe.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use operator_api::ServiceKind;
use operator_api::verdict::{GroupHealth, Verdict};

use super::Summary;
use super::site::{ALIAS, MENU, VIRTUAL_IP};
use crate::Admin;
use crate::clock::{DEADLINE, eventually_slowly, now};
use crate::machines::address;
use crate::wire::{Packet, ack, decode, request};

/// The timeout of a probe, and the minimum interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Members need a few seconds to notice a mishap. The verdict must be right after this many probes.
const DETECTION_PROBES: usize = 32;
/// A verdict is stable once it has been the same for this many probes.
const STABLE_PROBES: usize = 24;

struct Sample {
    at: Instant,
    is_served: bool,
    verdict: Verdict,
}

/// Probes until it is dropped.
pub(super) struct Observer(Arc<Mutex<Vec<Sample>>>);

impl Observer {
    pub(super) fn start(machines: usize) -> Self {
        let samples = Arc::<Mutex<Vec<Sample>>>::default();
        let recorded = Arc::downgrade(&samples);
        std::thread::spawn(move || {
            while let Some(samples) = recorded.upgrade() {
                let at = now();
                let is_served = download(ALIAS).is_ok_and(|content| content == MENU);
                let verdict = verdict(ServiceKind::Tftp, machines);
                Self(samples).samples().push(Sample {
                    at,
                    is_served,
                    verdict,
                });
                std::thread::sleep(PROBE_INTERVAL.saturating_sub(at.elapsed()));
            }
        });
        Self(samples)
    }

    fn samples(&self) -> MutexGuard<'_, Vec<Sample>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest verdict.
    pub(super) fn verdict(&self) -> anyhow::Result<Verdict> {
        Ok(self.samples().last().context("no verdict yet")?.verdict.clone())
    }

    /// Waits for a stable verdict, and calls `meanwhile` while it waits.
    pub(super) fn await_stable(
        &self,
        mut meanwhile: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<Verdict> {
        let since = self.samples().len();
        let essence = |Sample {
                           verdict, is_served, ..
                       }: &Sample| {
            (
                verdict.health,
                verdict.leader.clone(),
                verdict.failures_tolerated,
                *is_served,
            )
        };
        eventually_slowly("the verdict is stable", DEADLINE, || {
            meanwhile()?;
            let samples = self.samples();
            let last = samples[since..].last().context("no verdict yet")?;
            let same = samples[since..]
                .iter()
                .rev()
                .take_while(|sample| essence(sample) == essence(last));
            // A healthy verdict beside failed probes is either late or wrong, which further probes decide.
            let is_blind = last.verdict.health == GroupHealth::Healthy && !last.is_served;
            ensure!(
                same.count() > if is_blind { DETECTION_PROBES } else { STABLE_PROBES },
                "{:?}",
                essence(last)
            );
            Ok(last.verdict.clone())
        })
    }

    /// Fails if the verdict has ever stayed healthy while the client was not served.
    pub(super) fn check(&self) -> anyhow::Result<Summary> {
        let samples = self.samples();
        let blind = samples.split(|sample| sample.is_served || sample.verdict.health != GroupHealth::Healthy);
        let longest = blind.max_by_key(|run| run.len()).unwrap_or_default();
        let ends = longest.first().zip(longest.last());
        let longest_blind = ends.map_or(Duration::ZERO, |(first, last)| {
            last.at - first.at + PROBE_INTERVAL
        });
        ensure!(
            longest.len() <= DETECTION_PROBES,
            "the verdict was healthy for {longest_blind:?} while the client was not served"
        );
        Ok(Summary {
            probes: samples.len(),
            survived: 0,
            longest_blind,
        })
    }
}

/// The verdict as `quorate-agent status` derives it.
pub(super) fn verdict(service: ServiceKind, machines: usize) -> Verdict {
    let status =
        |number| Admin::new()?.status_at(&format!("{}:{}", address(number), service.local_admin_port()));
    let statuses = std::thread::scope(|scope| {
        let asked = Vec::from_iter((1..=machines).map(|number| scope.spawn(move || status(number))));
        Vec::from_iter(asked.into_iter().filter_map(|thread| thread.join().ok()?.ok()))
    });
    Verdict::of_statuses(&statuses, "recover")
}

/// Downloads a file of less than one block from the virtual IP, without a retry.
pub(super) fn download(name: &str) -> anyhow::Result<Vec<u8>> {
    download_from(VIRTUAL_IP, name)
}

pub(super) fn download_from(host: &str, name: &str) -> anyhow::Result<Vec<u8>> {
    let (socket, mut buffer) = (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?, [0; 516]);
    socket.set_read_timeout(Some(PROBE_INTERVAL))?;
    socket.send_to(&request(1, name, "octet", &[]), (host, 69))?;
    let (length, server) = socket
        .recv_from(&mut buffer)
        .with_context(|| format!("no response at {host}"))?;
    let Packet::Data { bytes, .. } = decode(&buffer[..length])? else {
        bail!("the server refused {name}");
    };
    socket.send_to(&ack(1), server)?;
    Ok(bytes.to_vec())
}
