//! A site whose DHCP server knows nothing of booting, so that its machines boot only through ProxyDHCP.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use operator_api::admin::devices::{DeviceRequest, Devices};
use serde_json::json;
use tempfile::TempDir;

use crate::clock::eventually;
use crate::data::MIB;
use crate::firmware::{BOOT_WITHIN, Firmware, Machine, Switch};
use crate::machines::Machines;
use crate::namespace::run;
use crate::{Setup, Site as _};

/// The group's virtual IP.
pub const VIRTUAL_IP: &str = Setup::VIRTUAL_IP;
/// The MAC address of a QEMU machine's first network card, unless it is given another.
pub const MAC: &str = "52:54:00:12:34:56";
const MEMBERS: [usize; 3] = [1, 2, 3];

/// Servers, a DHCP server and the files of a small Linux. The test must run in namespaces of its own.
pub struct BootSite {
    /// The servers.
    pub servers: Machines,
    switch: Switch,
    place: TempDir,
}

impl BootSite {
    /// Connects this many servers, on which nothing runs yet.
    pub fn connect(servers: usize) -> anyhow::Result<Self> {
        let place = tempfile::tempdir().context("creating a directory")?;
        Firmware::Ipxe.fill(&place.path().join("files"), "")?;
        Ok(Self {
            servers: Machines::connect(servers, place.path())?,
            switch: Switch::without_boot_options(place.path())?,
            place,
        })
    }

    /// Starts a group of three with a virtual IP, and these options of the service.
    pub fn with_group(service: &serde_json::Value) -> anyhow::Result<Self> {
        let mut site = Self::connect(MEMBERS.len())?;
        let setup = Setup::tftp().virtual_ip().options(service.clone());
        for number in MEMBERS {
            site.servers.configure(number, &setup.file(number))?;
            site.servers.start_configured(number)?;
        }
        site.leader()?;
        Ok(site)
    }

    /// Starts a group of three with ProxyDHCP and HTTP.
    pub fn with_proxy_dhcp() -> anyhow::Result<Self> {
        Self::with_group(&json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}, "proxyDhcp": {}}))
    }

    /// The path of `linux` or `initramfs`.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.scratch().join("files").join(name).display().to_string()
    }

    /// A directory that is removed with the site.
    #[must_use]
    pub fn scratch(&self) -> PathBuf {
        self.place.path().to_owned()
    }

    /// Waits until all three members are ready, and returns the leader's number.
    pub fn leader(&self) -> anyhow::Result<usize> {
        self.servers.leader(&MEMBERS, MEMBERS.len())
    }

    /// Restarts the DHCP server, dnsmasq, with these further lines in its configuration.
    pub fn configure_dhcp(&mut self, lines: &[&str]) -> anyhow::Result<()> {
        self.switch.configure_dhcp(lines, self.place.path())
    }

    /// Stops the DHCP server.
    pub fn stop_dhcp(&mut self) {
        self.switch.stop_dhcp();
    }

    /// Powers on a machine, with further arguments for QEMU.
    pub fn power_on(&self, firmware: Firmware, hardware: &[&str]) -> anyhow::Result<Machine> {
        self.switch.power_on(firmware, hardware, self.place.path())
    }

    /// Slows down the link of the machine that is powered on, so that the kernel's download lasts seconds.
    pub fn slow_down_guest(&self) -> anyhow::Result<()> {
        let slow = "qdisc add dev guest root tbf rate 40mbit burst 64k latency 100ms";
        run("tc", &Vec::from_iter(slow.split(' ')))
    }

    /// The requests of the machine with `mac`, as the member on a server knows them.
    pub fn requests(&self, server: usize, mac: &str) -> anyhow::Result<Vec<DeviceRequest>> {
        let logs = self.servers.agent(server)?.output();
        let temporary = logs
            .split("data and logs are in ")
            .nth(1)
            .and_then(|rest| rest.split_whitespace().next());
        let line = match temporary {
            Some(directory) => format!("devices {mac} --json --dir {directory}"),
            None => format!(
                "devices {mac} --json --admin 127.0.0.1:9401 --token-file /var/lib/quorate/tftp/keys/token"
            ),
        };
        let json = self.servers.at(server).cli(&line)?;
        let Devices { mut devices, .. } = serde_json::from_str(&json)?;
        ensure!(devices.len() == 1, "{devices:?}");
        Ok(devices.remove(0).requests)
    }

    /// Waits until that member knows of a request of [`MAC`] whose name or file contains `name`, and which ended so.
    pub fn has_request(&self, server: usize, name: &str, end: &str) -> anyhow::Result<()> {
        eventually(&format!("{name}: {end}"), BOOT_WITHIN, || {
            let requests = self.requests(server, MAC)?;
            let is_wanted = |request: &DeviceRequest| {
                (request.name.contains(name) || request.file.contains(name)) && request.end == end
            };
            ensure!(requests.iter().any(is_wanted), "{requests:#?}");
            Ok(())
        })
    }

    /// Boots a machine once from a group. Its leader is killed after the DHCP offer, and the next one during the
    /// kernel's download. Every member must then show the whole boot.
    pub fn boot_through_two_failovers(firmware: Firmware) -> anyhow::Result<()> {
        let mut site = Self::with_proxy_dhcp()?;
        let (kernel, initrd) = (site.file("linux"), site.file("initramfs"));
        let cmdline = "console=ttyS0 quiet failovers=2";
        site.servers.run(
            2,
            &[
                "boot",
                &kernel,
                &initrd,
                "--cmdline",
                cmdline,
                "--device",
                MAC,
                "--once",
            ],
        )?;
        let leader = site.leader()?;
        let mut machine = site.power_on(firmware, &[])?;
        site.slow_down_guest()?;
        site.has_request(leader % 3 + 1, "", "answered")?;
        site.servers.start_configured(leader)?;

        machine.pause_after(3 * MIB as u64)?;
        let leader = site.leader()?;
        site.servers.kill(leader);
        machine.resume()?;
        machine.runs_linux("failovers=2")?;

        site.servers.start_configured(leader)?;
        site.leader()?;
        for member in MEMBERS {
            for (name, end) in [
                ("start.ipxe", "answered"),
                ("start.ipxe", "complete"),
                ("-linux", "interrupted"),
                ("-linux", "complete"),
                ("-initramfs", "complete"),
                ("/booted/", "complete"),
            ] {
                site.has_request(member, name, end)?;
            }
        }
        let shown = site.servers.run(leader, &["devices"])?;
        ensure!(shown.starts_with(&format!("{MAC} 10.0.0.1")), "{shown}");
        eprintln!("{firmware:?}: {shown}");

        drop(machine);
        let _again = site.power_on(Firmware::Ipxe, &[])?;
        site.has_request(leader, "local.ipxe", "complete")
    }
}
