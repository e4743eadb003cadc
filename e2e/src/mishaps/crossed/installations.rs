//! The one-time boots of a round on a boot server: one that must start at most once, and one that was cancelled.

use std::fs;

use anyhow::{Context as _, ensure};

use super::Oracle;
use super::clients::VIRTUAL_IP;
use super::site::{CACHE, Site};
use crate::clock::{DEADLINE, eventually_slowly};
use crate::ipxe::Ticket;
use crate::machines::address;

/// A server with two ports, and a machine whose installation is cancelled while it loads.
pub(super) struct Installations {
    round: usize,
    cancelled: Ticket,
    /// The server's boots that have a ticket, and no response to it yet.
    loading: Vec<Ticket>,
    starts: usize,
    boots: usize,
}

fn mac(round: usize, port: usize) -> String {
    format!("525400{round:04x}{port:02x}")
}

fn group() -> String {
    format!("{VIRTUAL_IP}:8080")
}

fn run(site: &Site, line: &str) -> anyhow::Result<()> {
    eventually_slowly(line, DEADLINE, || {
        site.machines.run(1, &Vec::from_iter(line.split(' '))).map(drop)
    })
}

impl Installations {
    /// Assigns both installations, and lets the second machine load its own.
    pub(super) fn assign(site: &Site, round: usize) -> anyhow::Result<Self> {
        fs::write(site.machines.disk(1).join("installer"), "#!ipxe\n")?;
        let devices = [0, 1, 2]
            .map(|port| format!("--device {}", mac(round, port)))
            .join(" ");
        run(
            site,
            &format!("boot --script /var/lib/quorate/installer --profile p --once {devices}"),
        )?;
        let cancelled = eventually_slowly("a ticket", DEADLINE, || {
            Ticket::select(&group(), &format!("{}__", mac(round, 2)))?.context("the boot is not pending")
        })?;
        Ok(Self {
            round,
            cancelled,
            loading: Vec::new(),
            starts: 0,
            boots: 0,
        })
    }

    /// Cancels the second installation.
    pub(super) fn cancel(&self, site: &Site) -> anyhow::Result<()> {
        run(site, &format!("profiles assign local {}", mac(self.round, 2)))
    }

    /// Boots the server through its next port, from the group and from the edge cache, and retries all open tickets.
    pub(super) fn boot(&mut self) -> anyhow::Result<()> {
        let uuid = format!("00112233-4455-6677-8899-aabbccdd{:04x}", self.round);
        let identity = format!("{}_{uuid}_", mac(self.round, self.boots % 2));
        self.boots += 1;
        for server in [format!("{}:8080", address(CACHE)), group()] {
            self.loading
                .extend(Ticket::select(&server, &identity).ok().flatten());
            self.loading.retain(|ticket| {
                let confirmed = ticket.confirm(&server);
                self.starts += usize::from(matches!(confirmed, Ok(true)));
                confirmed.is_err()
            });
            let is_cancelled = !matches!(self.cancelled.confirm(&server), Ok(true));
            ensure!(
                is_cancelled,
                "failed oracles: {:?}: a cancelled boot starts at {server}",
                Oracle::Boot
            );
        }
        ensure!(
            self.starts <= 1,
            "failed oracles: {:?}: a server is installed twice",
            Oracle::Boot
        );
        Ok(())
    }

    /// Boots through both ports of a whole group. Unless it was restored, the installation must have started by then.
    pub(super) fn finish(mut self, was_restored: bool) -> anyhow::Result<()> {
        eventually_slowly("the server is installed", DEADLINE, || {
            let booted = self.boot();
            ensure!(
                booted.is_err() || was_restored || self.starts > 0,
                "it has not started"
            );
            Ok(booted)
        })??;
        self.boot()?;
        self.boot()
    }
}
