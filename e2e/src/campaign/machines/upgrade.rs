//! A rolling upgrade of two members, a witness and an edge cache, while the oracles watch.

use anyhow::{Context as _, ensure};
use operator_api::ServiceKind;
use serde_json::json;

use super::{Campaign, HTTP_PORT, Oracle, Oracles, Outlook, PASSWORD, Rack, Stage as _};
use crate::Site as _;
use crate::clock::{DEADLINE, eventually_slowly};
use crate::ipxe::request;
use crate::machines::address;

/// The file that only the edge cache's own rules refuse.
const OFFICE: &str = "data/office";
/// The machines with a permanent assignment, and with a one-time boot that is cancelled during the upgrade.
const DEVICES: [&str; 2] = ["525400000001", "525400000002"];

impl Campaign {
    /// Starts the site on [`Campaign::older_agent`], and upgrades one machine after the other. The caller must be in
    /// [namespaces of its own](crate::namespace::isolate). `report` gets a line for each machine.
    ///
    /// # Errors
    /// When an oracle fails, or the upgraded group refuses a change.
    pub fn upgrade(&self, is_cache_first: bool, report: impl Fn(&str)) -> anyhow::Result<()> {
        let mut rack = Rack::connect(self)?;
        rack.upgrade(is_cache_first, report)
            .inspect_err(|_| eprintln!("{}", rack.logs()))
    }
}

impl Rack<'_> {
    fn upgrade(&mut self, is_cache_first: bool, report: impl Fn(&str)) -> anyhow::Result<()> {
        let older = self
            .campaign
            .older_agent
            .clone()
            .context("no older agent was named")?;
        let mut order = Vec::from_iter(self.voters().chain(self.cache()));
        self.programs
            .extend(order.iter().map(|number| (*number, vec![older.clone().into()])));
        if is_cache_first {
            order.reverse();
        }
        if self.campaign.service == ServiceKind::Kv {
            // The older agent lacks this option, so the store must stay open without it.
            self.setup = self.setup.clone().options(json!({"access": null}));
        }
        self.fill()?;
        let boot_cache = self
            .cache()
            .filter(|_| self.campaign.service == ServiceKind::Tftp);
        boot_cache
            .map(|cache| self.prepare_boots(cache, &older.to_string_lossy()))
            .transpose()?;
        let oracles = Oracles::new(self.probes()?);
        oracles.watch_during(|| {
            for number in order {
                self.programs.remove(&number);
                self.stop(number)?;
                self.machines.await_whole()?;
                let mut verdict = String::new();
                for leader in self.servers() {
                    self.machines.make_leader(leader)?;
                    verdict = oracles
                        .await_settled(Outlook::Serves, || self.supervise())?
                        .verdict;
                    self.history.await_progress()?;
                    self.store()?;
                    self.check_cache()?;
                    boot_cache.map(|cache| self.check_boots(cache)).transpose()?;
                }
                report(&format!(
                    "{}, machine {number} is upgraded: {verdict}",
                    self.campaign.service
                ));
            }
            self.machines.await_cli("tokens create new --scope read", 0, "")?;
            self.await_repaired()?;
            oracles.read_back(0)?;
            self.stored
                .iter()
                .try_for_each(|name| oracles.expect(name, PASSWORD))?;
            oracles.check()
        })?;
        self.finish().map(drop)
    }

    /// Gives the edge cache a stricter rule than its group, and assigns profiles with the `older` command.
    fn prepare_boots(&mut self, cache: usize, older: &str) -> anyhow::Result<()> {
        let mut file = self.file(cache, true);
        let mut rules = self.file(1, true)["service"].take();
        rules["names"]
            .as_array_mut()
            .context("no rules")?
            .push(json!({"pattern": OFFICE, "refuse": true}));
        for option in ["names", "usersFile", "http"] {
            file["service"][option] = rules[option].take();
        }
        self.machines.configure(cache, &file)?;
        self.restart(cache, &[])?;
        self.write(OFFICE)?;
        let (script, token) = (
            self.machines.scratch().join("menu"),
            self.machines.data(1).join("keys/token"),
        );
        std::fs::write(&script, "#!ipxe\n")?;
        for (device, flags) in DEVICES
            .into_iter()
            .zip(["--profile menu", "--profile installer --once"])
        {
            let (script, admin, token) = (script.display(), self.machines.admin_address(1)?, token.display());
            let line = format!(
                "boot --script {script} {flags} --device {device} --admin {admin} --token-file {token}"
            );
            crate::namespace::run(older, &Vec::from_iter(line.split(' ')))?;
        }
        Ok(())
    }

    fn check_boots(&self, cache: usize) -> anyhow::Result<()> {
        self.machines
            .cli(&format!("profiles assign local {}", DEVICES[1]))?;
        let server = format!("{}:{HTTP_PORT}", address(cache));
        let booted = eventually_slowly("the edge cache serves both assignments", DEADLINE, || {
            let [always, cancelled] =
                DEVICES.map(|device| request(&server, &format!("devices/mac-{device}"), &[]));
            let (always, cancelled) = (always?.1, cancelled?.1);
            ensure!(
                always.contains("profiles/menu") && cancelled.contains("# The firmware"),
                "{always}, {cancelled}"
            );
            Ok(())
        });
        booted.context(Oracle::Boot.failed("at the edge cache"))?;
        let (status, _) = crate::curl(format!("http://{server}/{OFFICE}")).response()?;
        ensure!(
            status != 200,
            Oracle::Access.failed("the edge cache has lost its own rule")
        );
        Ok(())
    }
}
