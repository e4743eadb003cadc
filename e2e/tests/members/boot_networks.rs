//! ProxyDHCP in ordinary networks: with several virtual IPs, behind a relay, and beside dnsmasq.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::Site;
use e2e::boot_site::{BootSite, MAC, VIRTUAL_IP};
use e2e::clock::{DEADLINE, eventually};
use e2e::namespace::{ip, isolate};
use e2e::process::Process;
use e2e::program::{stock, unpacked};
use serde_json::json;
use socket2::{Domain, Socket, Type};

/// How long a client waits for an offer before it asks again.
const RETRY_AFTER: Duration = Duration::from_millis(300);
const BIOS_LOADER: &str = "quorate-boot/loaders/bios.kpxe";

/// Starts a group of one member with ProxyDHCP and these virtual IPs.
fn start_member(site: &mut BootSite, addresses: &[&str]) -> anyhow::Result<()> {
    let service = json!({"kind": "tftp", "proxyDhcp": {}, "http": {"listen": "0.0.0.0:80"}});
    let fields = json!({"seeds": ["10.0.0.1"], "timing": "edge", "addresses": addresses, "service": service});
    site.servers.configure(1, &fields)?;
    site.servers.start_configured(1)?;
    site.servers.leader(&[1], 1).map(drop)
}

/// Runs `boot` on the first server, for the small Linux and [`MAC`].
fn boot(site: &BootSite, more: &[&str]) -> anyhow::Result<String> {
    let (kernel, initrd) = (site.file("linux"), site.file("initramfs"));
    site.servers
        .run(1, &[&["boot", &kernel, &initrd, "--device", MAC], more].concat())
}

/// Waits until the server shows `text` among the requests of [`MAC`].
fn devices_show(site: &BootSite, text: &str) -> anyhow::Result<()> {
    eventually(text, e2e::firmware::BOOT_WITHIN, || {
        site.servers.cli_says(&format!("devices {MAC}"), 0, text)?;
        Ok(())
    })
}

/// A BIOS on one of the test's bridges, which asks by itself or through the relay at 10.0.0.254.
struct Bios {
    socket: UdpSocket,
    discover: Vec<u8>,
    to: SocketAddr,
}

impl Bios {
    fn new(bridge: &str, mac: &str, relayed_to: Option<&str>) -> anyhow::Result<Self> {
        let (port, relay) = relayed_to.map_or((68, [0; 4]), |_| (67, [10, 0, 0, 254]));
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        socket.set_broadcast(true)?;
        socket.bind_device(Some(bridge.as_bytes()))?;
        socket.set_read_timeout(Some(RETRY_AFTER))?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
        // RFC 2131 §2, with the broadcast flag.
        let mut discover = vec![1, 1, 6, 0, 1, 2, 3, 4, 0, 0, 0x80];
        discover.resize(24, 0);
        discover.extend(relay);
        for byte in mac.split(':') {
            discover.push(u8::from_str_radix(byte, 16)?);
        }
        discover.resize(236, 0);
        discover.extend(b"\x63\x82\x53\x63\x35\x01\x01\x3c\x09PXEClient\x5d\x02\0\0\xff");
        Ok(Self {
            socket: socket.into(),
            discover,
            to: format!("{}:67", relayed_to.unwrap_or("255.255.255.255")).parse()?,
        })
    }

    fn ask(&self) -> anyhow::Result<()> {
        self.socket.send_to(&self.discover, self.to)?;
        Ok(())
    }

    /// Waits for an offer from `server` that contains `text`.
    fn is_offered(&self, server: &str, text: &str) -> anyhow::Result<()> {
        let server: Ipv4Addr = server.parse()?;
        eventually(&format!("{server} offers {text}"), DEADLINE, || {
            self.ask()?;
            let mut offer = [0; 1500];
            while self.socket.recv(&mut offer).is_ok() {
                if offer[20..24] == server.octets() && String::from_utf8_lossy(&offer).contains(text) {
                    return Ok(());
                }
                offer.fill(0);
            }
            anyhow::bail!("there is no such offer")
        })
    }
}

/// Starts dnsmasq on the first server, as a DHCP server with its default sockets and these further arguments.
fn dnsmasq(site: &BootSite, more: &[&str]) -> anyhow::Result<Process> {
    let mut command = Command::new("ip");
    command
        .args(["netns", "exec", "m1"])
        .arg(stock("dnsmasq", "dnsmasq-base")?);
    command.args("--no-daemon --conf-file=/dev/null --port=0 --no-ping --leasefile-ro".split(' '));
    command
        .args(["--dhcp-range=10.0.0.20,10.0.0.99", "--dhcp-boot=of-dnsmasq"])
        .args(more);
    let process = Process::start("dnsmasq", command, site.scratch().join("dnsmasq.output"))?;
    process.await_output("IP range")?;
    Ok(process)
}

/// Starts `boot` without a group on the first server, with these arguments for setpriv(1).
fn one_command(site: &BootSite, privileges: &[&str]) -> anyhow::Result<Process> {
    let boot = site
        .servers
        .command(1, &["boot", "--standalone", &site.file("linux"), "--device", MAC])?;
    let mut command = Command::new("setpriv");
    command
        .args(privileges)
        .arg(boot.get_program())
        .args(boot.get_args());
    Process::start("boot", command, site.scratch().join("boot.output"))
}

/// A site with one server, in which the test itself can be a DHCP relay.
fn site_without_dhcp() -> anyhow::Result<BootSite> {
    let mut site = BootSite::connect(1)?;
    site.stop_dhcp();
    Ok(site)
}

#[test]
fn a_group_offers_the_virtual_ip_of_each_network_and_reports_other_networks() -> anyhow::Result<()> {
    isolate(|| {
        let mut site = site_without_dhcp()?;
        site.servers.add_client_network()?;
        for words in [
            "link add third type veth peer name eth2 netns m1",
            "link set third up",
            "-n m1 addr add 10.3.0.1/24 dev eth2",
            "-n m1 link set eth2 up",
            "addr add 10.3.0.254/24 dev third",
        ] {
            ip(words)?;
        }
        start_member(&mut site, &["10.0.0.100/24", "10.9.0.100/24"])?;
        boot(&site, &[])?;
        Bios::new("lan", MAC, None)?.is_offered(VIRTUAL_IP, BIOS_LOADER)?;
        Bios::new("clients", MAC, None)?.is_offered("10.9.0.100", BIOS_LOADER)?;
        Bios::new("lan", MAC, Some(VIRTUAL_IP))?.is_offered(VIRTUAL_IP, BIOS_LOADER)?;

        Bios::new("third", MAC, None)?.ask()?;
        devices_show(&site, "the network 10.3.0.0/24 is not served")?;
        Bios::new("lan", MAC, Some("10.0.0.1"))?.ask()?;
        devices_show(&site, "the relay sent the request to 10.0.0.1")?;

        site.servers.cli(&format!("profiles assign raspberry-pi {MAC}"))?;
        Bios::new("lan", MAC, None)?.is_offered(VIRTUAL_IP, "Raspberry Pi Boot")?;
        site.servers.cli(&format!("profiles assign local {MAC}"))?;
        Bios::new("lan", MAC, None)?.is_offered(VIRTUAL_IP, BIOS_LOADER)
    })
}

#[test]
fn one_command_and_dnsmasq_both_answer_whichever_starts_first() -> anyhow::Result<()> {
    isolate(|| {
        let site = site_without_dhcp()?;
        let both_answer = || {
            [None, Some("10.0.0.1")].into_iter().try_for_each(|relayed_to| {
                let bios = Bios::new("lan", MAC, relayed_to)?;
                bios.is_offered("10.0.0.1", BIOS_LOADER)?;
                bios.is_offered("10.0.0.1", "of-dnsmasq")
            })
        };
        let first = dnsmasq(&site, &[])?;
        let server = one_command(&site, &[])?;
        server.await_output("ready: start the machines")?;
        server.await_output("http://10.0.0.1:69/")?;
        both_answer()?;
        drop(first);
        let _second = dnsmasq(&site, &[])?;
        both_answer()
    })
}

#[test]
fn one_command_without_raw_sockets_names_bind_interfaces_and_then_answers() -> anyhow::Result<()> {
    isolate(|| {
        let (site, unprivileged) = (
            site_without_dhcp()?,
            ["--bounding-set=-net_raw", "--inh-caps=-net_raw"],
        );
        let exclusive = dnsmasq(&site, &[])?;
        let mut server = one_command(&site, &unprivileged)?;
        let status = server.wait(DEADLINE).with_context(|| server.output())?;
        let output = server.output();
        ensure!(
            !status.success() && output.contains("bind-interfaces") && !output.contains("ready: start"),
            "{output}"
        );
        drop(exclusive);
        let _sharing = dnsmasq(&site, &["--bind-interfaces"])?;
        let server = one_command(&site, &unprivileged)?;
        server.await_output("ready: start the machines")?;
        Bios::new("lan", MAC, None)?.is_offered("10.0.0.1", BIOS_LOADER)
    })
}

#[test]
fn a_shim_profile_needs_a_grub_for_networks_and_keeps_the_groups_own_configuration() -> anyhow::Result<()> {
    isolate(|| {
        let mut site = site_without_dhcp()?;
        start_member(&mut site, &["10.0.0.100/24"])?;
        let (signed, kernel) = (unpacked("shim-signed")?, site.file("linux"));
        let check = |loaders: &str, code, part: &str| {
            let line = format!("boot {kernel} --device {MAC} --loader shim --loaders {loaders}");
            site.servers.cli_says(&line, code, part)
        };
        let (for_disks, loaders) = (site.file("grubx64.efi"), signed.display().to_string());
        std::fs::copy(
            signed.join("usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed"),
            &for_disks,
        )?;
        check(&site.file(""), 1, "no signed shim.efi was found")?;
        check(&format!("{loaders} --attach {for_disks}"), 1, "cannot use TFTP")?;
        site.servers.put(1, "grub/grub.cfg", b"the site's own menu")?;
        for _ in 0..2 {
            check(&loaders, 0, "GRUB will run the group's grub/grub.cfg instead")?;
        }
        check(&format!("{loaders} --profile p"), 0, "stored")?;
        check(
            &format!("{loaders} --profile p --cmdline a=\\{{{{mac}}}}"),
            1,
            "could no longer boot",
        )
        .map(drop)
    })
}

/// The tests with emulated machines.
mod firmware {
    use e2e::firmware::{FROM_DISK, Firmware, disk_with_leftover_system};

    use super::*;

    /// What OVMF prints when it continues with the next of its network entries, each of which takes a minute.
    const NEXT_ENTRY: &str = "PXE over IPv6";

    fn site_with_group() -> anyhow::Result<BootSite> {
        let mut site = BootSite::connect(1)?;
        start_member(&mut site, &["10.0.0.100/24"])?;
        Ok(site)
    }

    #[test]
    fn an_assignment_wins_over_the_dhcp_servers_file_and_local_follows_the_boot_order() -> anyhow::Result<()>
    {
        isolate(|| {
            let mut site = site_with_group()?;
            site.configure_dhcp(&["dhcp-boot=another-loader,,10.0.0.100"])?;
            boot(
                &site,
                &["--once", "--cmdline", "console=ttyS0 quiet assignment=wins"],
            )?;
            let mut machine = site.power_on(Firmware::Ipxe, &[])?;
            let file = machine.says_one_of(&["another-loader", "start.ipxe"])?;
            ensure!(file == "start.ipxe", "iPXE runs {file}");
            machine.runs_linux("assignment=wins")?;
            drop(machine);
            let disk = disk_with_leftover_system(&site.scratch())?;
            let machine = site.power_on(Firmware::Uefi, &disk.each_ref().map(String::as_str))?;
            let next = machine.says_one_of(&[NEXT_ENTRY, FROM_DISK])?;
            ensure!(next == NEXT_ENTRY, "{next}");
            Ok(())
        })
    }

    #[test]
    fn secure_boot_refuses_ipxe_starts_linux_once_through_shim_and_then_gets_no_offer() -> anyhow::Result<()>
    {
        isolate(|| {
            let mut site = site_with_group()?;
            boot(&site, &[])?;
            let machine = site.power_on(Firmware::SecureBoot, &[])?;
            machine.says("Access Denied")?;
            drop(machine);
            devices_show(&site, "--loader shim")?;

            let signed = unpacked("shim-signed")?.join("usr/lib").display().to_string();
            let cmdline = "console=ttyS0 quiet text=$root;{#} * ---";
            let printed = boot(
                &site,
                &[
                    "--loader",
                    "shim",
                    "--loaders",
                    &signed,
                    "--once",
                    "--cmdline",
                    cmdline,
                ],
            )?;
            let machine = site.power_on(Firmware::SecureBoot, &[])?;
            devices_show(&site, "GRUB has not asked for its configuration")?;
            drop(machine);
            let line = printed
                .split_whitespace()
                .find(|word| word.starts_with("dhcp-boot="));
            site.configure_dhcp(&[line.with_context(|| format!("no line for dnsmasq: {printed}"))?])?;
            let serial = ["-smbios", "type=1,serial=CZ 1/'2"];
            site.power_on(Firmware::SecureBoot, &serial)?
                .runs_linux(cmdline)?;
            devices_show(&site, "_435a20312f2732")?;

            let _machine = site.power_on(Firmware::SecureBoot, &[])?;
            devices_show(&site, "the firmware follows its boot order")
        })
    }

    #[test]
    fn u_boot_ignores_the_offer_and_loads_ipxe_with_the_line_that_devices_shows() -> anyhow::Result<()> {
        isolate(|| {
            let mut site = site_with_group()?;
            site.configure_dhcp(&["dhcp-boot=,,10.0.0.100"])?;
            boot(&site, &[])?;
            let line = "dhcp-boot=quorate-boot/loaders/x86_64.efi,,10.0.0.100";
            let machine = site.power_on(Firmware::UBoot, &[])?;
            devices_show(&site, line)?;
            drop(machine);
            site.configure_dhcp(&[line])?;
            site.power_on(Firmware::UBoot, &[])?.says("iPXE initialising")
        })
    }
}
