//! The one-time boots of a round on a boot server: one that must start at most once, and one that was cancelled.

use anyhow::{Context as _, ensure};

use super::{HTTP_PORT, Oracle, Rack};
use crate::Site as _;
use crate::clock::{DEADLINE, eventually_slowly};
use crate::ipxe::Ticket;
use crate::machines::address;

/// A server with two ports, and a machine whose installation is cancelled while it loads.
pub(super) struct Installations {
    round: usize,
    /// The edge cache, if there is one, and then the group.
    servers: Vec<String>,
    cancelled: Ticket,
    /// The server's boots that have a ticket, and no response to it yet.
    loading: Vec<Ticket>,
    starts: usize,
    boots: usize,
}

fn mac(round: usize, port: usize) -> String {
    format!("525400{round:04x}{port:02x}")
}

fn run(rack: &Rack<'_>, line: &str) -> anyhow::Result<()> {
    rack.machines.at(rack.admin()).await_cli(line, 0, "").map(drop)
}

impl Installations {
    /// Assigns both installations, and lets the second machine load its own.
    pub(super) fn assign(rack: &Rack<'_>) -> anyhow::Result<Self> {
        let (round, group) = (rack.round, rack.writer()?.address().to_string());
        let script = rack.machines.write_file(rack.admin(), "installer", "#!ipxe\n")?;
        let devices = [0, 1, 2]
            .map(|port| format!("--device {}", mac(round, port)))
            .join(" ");
        run(
            rack,
            &format!("boot --script {script} --profile p --once --again {devices}"),
        )?;
        let cancelled = eventually_slowly("a ticket", DEADLINE, || {
            Ticket::select(&group, &format!("{}__", mac(round, 2)))?.context("the boot is not pending")
        })?;
        Ok(Self {
            round,
            servers: rack
                .cache()
                .map(|cache| format!("{}:{HTTP_PORT}", address(cache)))
                .into_iter()
                .chain([group])
                .collect(),
            cancelled,
            loading: Vec::new(),
            starts: 0,
            boots: 0,
        })
    }

    /// Cancels the second installation.
    pub(super) fn cancel(&self, rack: &Rack<'_>) -> anyhow::Result<()> {
        run(rack, &format!("profiles assign local {}", mac(self.round, 2)))
    }

    /// Boots the server through its next port, from the group and from the edge cache, and retries all open tickets.
    pub(super) fn boot(&mut self) -> anyhow::Result<()> {
        let uuid = format!("00112233-4455-6677-8899-aabbccdd{:04x}", self.round);
        let identity = format!("{}_{uuid}_", mac(self.round, self.boots % 2));
        self.boots += 1;
        for server in &self.servers {
            self.loading
                .extend(Ticket::select(server, &identity).ok().flatten());
            self.loading.retain(|ticket| {
                let confirmed = ticket.confirm(server);
                self.starts += usize::from(matches!(confirmed, Ok(true)));
                confirmed.is_err()
            });
            let is_cancelled = !matches!(self.cancelled.confirm(server), Ok(true));
            ensure!(
                is_cancelled,
                Oracle::Boot.failed(format!("a cancelled boot starts at {server}"))
            );
        }
        ensure!(
            self.starts <= 1,
            Oracle::Boot.failed("a server is installed twice")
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
