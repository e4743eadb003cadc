//! QEMU machines that network-boot a small Linux from a group with real firmware, on an isolated switch.
//!
//! The machine's traffic is captured, and Linux reports what it received, so a test sees what arrived and when without
//! help from the firmware. QEMU emulates the CPU, so the tests need no hardware virtualisation.

mod cable;
mod linux;
mod relay;

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;

use cable::Download;
use linux::{INITRAMFS, KERNEL};
pub use relay::RELAYED_RANGE;

use crate::clock::eventually;
use crate::namespace::{ip, run};
use crate::process::Process;
use crate::program::{stock, unpacked};

/// The server's address on the switch.
pub const SERVER: &str = "10.99.7.1";
/// The address that the first machine on the switch gets.
pub const FIRST_MACHINE: &str = "10.99.7.20";
/// The switch's IPv6 network, in which nothing is served.
const NETWORK: &str = "fd00:7::";
/// Boot timeout. On an idle host, the emulated Linux runs after 8 to 20 s.
pub const BOOT_WITHIN: Duration = Duration::from_secs(240);
/// Where Debian's packages install the boot loaders.
const GRUB_MODULES: &str = "/usr/lib/grub/i386-pc";
const GRUB_FOR_UEFI: &str = "/usr/lib/grub/x86_64-efi/monolithic/grubnetx64.efi";
const IPXE_FOR_UEFI: &str = "/usr/lib/ipxe/snponly.efi";
const PXELINUX: &str = "/usr/lib/PXELINUX/pxelinux.0";
const PXELINUX_MODULE: &str = "/usr/lib/syslinux/modules/bios/ldlinux.c32";

/// What a machine boots with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firmware {
    /// iPXE, the option ROM of QEMU's network cards.
    Ipxe,
    /// PXELINUX, started by the network card.
    Pxelinux,
    /// GRUB, started by the network card.
    Grub,
    /// UEFI's own PXE client (EDK II), which starts GRUB.
    Uefi,
    /// UEFI's own HTTP client, which starts iPXE. All files come over HTTP.
    UefiHttp,
    /// Like [`Firmware::Uefi`], but it runs only what Microsoft's keys have signed.
    SecureBoot,
    /// U-Boot, which starts a UEFI program.
    UBoot,
}

impl Firmware {
    /// The large files that come over TFTP, in the order in which they are loaded.
    #[must_use]
    pub const fn large_files(self) -> &'static [&'static str] {
        match self {
            Self::Ipxe | Self::Pxelinux | Self::Grub => &[KERNEL],
            Self::Uefi | Self::SecureBoot | Self::UBoot => &["boot", KERNEL],
            Self::UefiHttp => &[],
        }
    }

    /// The boot loader's configuration file, which names the kernel and its command line.
    #[must_use]
    pub const fn configuration(self) -> &'static str {
        match self {
            Self::Ipxe | Self::UefiHttp => "boot",
            Self::Pxelinux => "pxelinux.cfg/default",
            Self::Grub | Self::Uefi | Self::SecureBoot | Self::UBoot => "grub/grub.cfg",
        }
    }

    const fn is_uefi(self) -> bool {
        matches!(self, Self::Uefi | Self::UefiHttp | Self::SecureBoot)
    }

    /// Fills a directory with what this firmware needs to boot Linux. `words` are added to the kernel's command line.
    pub fn fill(self, root: &Path, words: &str) -> anyhow::Result<()> {
        fs::create_dir_all(root).context("creating the directory to serve")?;
        linux::install(root)?;
        let copy = |from: &str, name: &str| {
            let copied = fs::copy(from, root.join(name));
            copied.map(drop).with_context(|| format!("copying {from}"))
        };
        match self {
            Self::Ipxe => {}
            Self::UefiHttp => copy(IPXE_FOR_UEFI, "boot.efi")?,
            Self::Pxelinux => {
                copy(PXELINUX, "boot")?;
                copy(PXELINUX_MODULE, "ldlinux.c32")?;
            }
            Self::Uefi | Self::SecureBoot | Self::UBoot => copy(GRUB_FOR_UEFI, "boot")?,
            Self::Grub => {
                let directory = format!("--net-directory={}", root.display());
                let source = format!("--directory={GRUB_MODULES}");
                let empty = ["--locales=", "--fonts=", "--themes=", "--subdir=grub"];
                run(
                    "grub-mknetdir",
                    &[&[directory.as_str(), &source][..], &empty].concat(),
                )?;
                fs::copy(root.join("grub/i386-pc/core.0"), root.join("boot")).context("copying GRUB")?;
            }
        }
        let configuration = root.join(self.configuration());
        fs::create_dir_all(configuration.parent().unwrap_or(root)).context("creating a directory")?;
        fs::write(configuration, self.configure(words)).context("writing the configuration")
    }

    /// The content of the configuration.
    fn configure(self, words: &str) -> String {
        let words = format!("console=ttyS0 quiet {words}");
        let ipxe = |otherwise: &str| {
            format!(
                "#!ipxe\n:again\nkernel {KERNEL} initrd={INITRAMFS} {words}{otherwise}\n\
                 initrd {INITRAMFS}{otherwise}\nboot\n"
            )
        };
        match self {
            Self::Ipxe => ipxe(""),
            // A connection breaks when its member fails, and iPXE does not retry by itself.
            Self::UefiHttp => ipxe(" || goto again"),
            Self::Pxelinux => format!("DEFAULT {KERNEL} initrd={INITRAMFS} {words}\n"),
            Self::Grub | Self::Uefi | Self::SecureBoot | Self::UBoot => {
                format!("linux /{KERNEL} {words}\ninitrd /{INITRAMFS}\nboot\n")
            }
        }
    }
}

/// A bridge for the machines, with a DHCP server that announces the boot file `boot`.
#[derive(Debug)]
pub struct Switch {
    bridge: &'static str,
    dhcp: Option<Process>,
}

impl Switch {
    /// Creates the switch in this process's network namespace, which must be isolated. The boot server is the local
    /// host.
    pub fn start(scratch: &Path) -> anyhow::Result<Self> {
        ip("link add switch type bridge")?;
        ip(&format!("addr add {SERVER}/24 dev switch"))?;
        ip("link set switch up")?;
        Self::with_dhcp("switch", &format!("{FIRST_MACHINE},10.99.7.99"), SERVER, scratch)
    }

    /// Uses the bridge between the nodes of `e2e/cluster`. Machines boot from the address `server` on it.
    pub fn of_nodes(server: &str, scratch: &Path) -> anyhow::Result<Self> {
        Self::with_dhcp("lab0", "10.99.0.150,10.99.0.199", server, scratch)
    }

    /// Like [`Switch::of_nodes`], with a DHCP server that hands out addresses and knows nothing of booting.
    pub fn of_nodes_without_boot_options(scratch: &Path) -> anyhow::Result<Self> {
        Self::running(
            "lab0",
            dhcp_server("lab0", "10.99.0.150,10.99.0.199", scratch)?,
            scratch,
        )
    }

    /// Uses the bridge between [`crate::machines::Machines`]. Further machines boot from the address `server` on it.
    pub fn of_machines(server: &str, scratch: &Path) -> anyhow::Result<Self> {
        Self::with_dhcp("lan", "10.0.0.150,10.0.0.199", server, scratch)
    }

    /// Like [`Switch::of_machines`], with a DHCP server that hands out addresses and knows nothing of booting.
    pub fn without_boot_options(scratch: &Path) -> anyhow::Result<Self> {
        Self::running(
            "lan",
            dhcp_server("lan", "10.0.0.150,10.0.0.199", scratch)?,
            scratch,
        )
    }

    /// Restarts the DHCP server of [`Switch::without_boot_options`] with these lines in its configuration.
    pub fn configure_dhcp(&mut self, lines: &[&str], scratch: &Path) -> anyhow::Result<()> {
        self.stop_dhcp();
        let mut dhcp = dhcp_server(self.bridge, "10.0.0.150,10.0.0.199", scratch)?;
        dhcp.args(lines.iter().map(|line| format!("--{line}")));
        *self = Self::running(self.bridge, dhcp, scratch)?;
        Ok(())
    }

    /// Stops the DHCP server.
    pub fn stop_dhcp(&mut self) {
        self.dhcp = None;
    }

    fn with_dhcp(bridge: &'static str, range: &str, server: &str, scratch: &Path) -> anyhow::Result<Self> {
        let mut dhcp = dhcp_server(bridge, range, scratch)?;
        // iPXE waits 3 s for a second DHCP server, unless it is told that there is none.
        dhcp.arg("--dhcp-option=encap:175,176,1b")
            .arg(format!("--dhcp-boot=boot,,{server}"));
        // UEFI's HTTP client sends its vendor class and expects it echoed (UEFI specification, 24.7.3). It recognises
        // boot images by their file extension.
        dhcp.args([
            "--dhcp-vendorclass=set:http,HTTPClient",
            "--dhcp-option-force=tag:http,60,HTTPClient",
        ])
        .arg(format!("--dhcp-boot=tag:http,http://{server}:69/boot.efi"));
        // That client starts iPXE, which identifies itself with option 175.
        dhcp.args([
            "--dhcp-match=set:ipxe,175",
            "--dhcp-match=set:uefi,option:client-arch,7",
        ])
        .arg(format!("--dhcp-boot=tag:ipxe,tag:uefi,http://{server}:69/boot"));
        Self::running(bridge, dhcp, scratch)
    }

    fn running(bridge: &'static str, dhcp: Command, scratch: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            bridge,
            dhcp: Some(Process::start("dnsmasq", dhcp, scratch.join("dhcp.output"))?),
        })
    }

    /// Powers on a machine that boots the files that [`Firmware::fill`] put into `root`.
    pub fn boot(&self, firmware: Firmware, root: &Path, scratch: &Path) -> anyhow::Result<Machine> {
        let mut machine = Machine::start(self.bridge, firmware, &[], scratch)?;
        for name in firmware.large_files() {
            let content = fs::read(root.join(name)).with_context(|| format!("reading {name}"))?;
            machine
                .downloads
                .push(Download::new(name, content, machine.cable.clone()));
        }
        Ok(machine)
    }

    /// Powers on a machine with these further arguments for QEMU. Its downloads are not checked.
    pub fn power_on(&self, firmware: Firmware, hardware: &[&str], scratch: &Path) -> anyhow::Result<Machine> {
        Machine::start(self.bridge, firmware, hardware, scratch)
    }
}

/// The command for a DHCP server that hands out the addresses of `range`.
fn dhcp_server(bridge: &str, range: &str, scratch: &Path) -> anyhow::Result<Command> {
    let mut dhcp = ends_with_us(&stock("dnsmasq", "dnsmasq-base")?);
    dhcp.args("--no-daemon --log-facility=- --conf-file=/dev/null --port=0".split(' '));
    dhcp.args("--dhcp-authoritative --dhcp-sequential-ip --no-ping".split(' '));
    // Without a name server, Debian's installer stops to ask for one. 0.0.0.0 stands for dnsmasq's own address.
    dhcp.arg("--dhcp-option=option:dns-server,0.0.0.0");
    // iPXE waits 13 s for an IPv6 router, unless it is told that there is none.
    ip(&format!("addr replace {NETWORK}1/64 dev {bridge} nodad"))?;
    dhcp.args(["--enable-ra", &format!("--ra-param={bridge},high,0,0")])
        .arg(format!("--dhcp-range={NETWORK},ra-only"))
        .arg(format!("--interface={bridge}"))
        .arg(format!("--dhcp-range={range}"))
        .arg(format!("--dhcp-leasefile={}", scratch.join("leases").display()));
    Ok(dhcp)
}

/// What the system of [`disk_with_leftover_system`] prints.
pub const FROM_DISK: &str = "the leftover system starts";

/// Creates a disk with Debian's signed shim and GRUB in `EFI/debian`, for which the firmware has no boot entry. Returns
/// the arguments for QEMU that attach it.
pub fn disk_with_leftover_system(scratch: &Path) -> anyhow::Result<[String; 4]> {
    let (signed, disk) = (unpacked("shim-signed")?.join("usr/lib"), scratch.join("leftover"));
    let directory = disk.join("EFI/debian");
    fs::create_dir_all(&directory).context("creating a disk")?;
    for (from, name) in [
        ("shim/shimx64.efi.signed", "shimx64.efi"),
        ("grub/x86_64-efi-signed/grubx64.efi.signed", "grubx64.efi"),
    ] {
        fs::copy(signed.join(from), directory.join(name)).with_context(|| format!("copying {from}"))?;
    }
    fs::write(directory.join("grub.cfg"), format!("echo {FROM_DISK}\n")).context("writing grub.cfg")?;
    let drive = format!(
        "file=fat:{},format=raw,if=none,id=disk,readonly=on",
        disk.display()
    );
    Ok([
        "-drive",
        &drive,
        "-device",
        "virtio-blk-pci,drive=disk,bootindex=1",
    ]
    .map(str::to_owned))
}

/// Returns a command whose process dies with this one, even if this one is killed.
fn ends_with_us(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(program);
    command
}

/// A running machine.
#[derive(Debug)]
pub struct Machine {
    console: PathBuf,
    /// The capture of all frames to and from the machine.
    cable: PathBuf,
    process: Process,
    downloads: Vec<Download>,
}

impl Machine {
    fn start(bridge: &str, firmware: Firmware, hardware: &[&str], scratch: &Path) -> anyhow::Result<Self> {
        let place = scratch.join(format!("{firmware:?}"));
        // An earlier machine's console and capture must not pass for this one's.
        fs::remove_dir_all(&place).ok();
        fs::create_dir_all(&place).context("creating the machine's directory")?;
        ip("tuntap add guest mode tap")?;
        ip(&format!("link set guest master {bridge} up"))?;
        let (console, cable) = (place.join("console"), place.join("cable"));
        let mut machine = ends_with_us(&stock("qemu-system-x86_64", "qemu-system-x86")?);
        machine.args("-accel tcg -nodefaults -display none -no-reboot -m 512".split(' '));
        // Without `vnet_hdr`, the capture contains plain Ethernet frames.
        let card = "-netdev tap,id=net,ifname=guest,script=no,downscript=no,vnet_hdr=off";
        machine.args(card.split(' '));
        machine
            .arg("-object")
            .arg(format!("filter-dump,id=dump,netdev=net,file={}", cable.display()));
        machine.arg("-serial").arg(format!("file:{}", console.display()));
        if firmware.is_uefi() {
            let variables = place.join("variables");
            // The variables of `.ms` hold Microsoft's keys, and its code needs System Management Mode.
            let (build, board) = match firmware {
                Firmware::SecureBoot => (
                    "4M.ms",
                    "-M q35,smm=on -global driver=cfi.pflash01,property=secure,value=on",
                ),
                _ => ("4M", "-M q35"),
            };
            fs::copy(format!("/usr/share/OVMF/OVMF_VARS_{build}.fd"), &variables)
                .context("copying UEFI's variables")?;
            let code =
                format!("if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_{build}.fd,index=0");
            machine.args(board.split(' ')).args(["-drive", &code]);
            machine.arg("-drive").arg(format!(
                "if=pflash,format=raw,file={},index=1",
                variables.display()
            ));
            // Disable the card's option ROM, which is iPXE.
            machine.args(["-device", "virtio-net-pci,netdev=net,bootindex=0,romfile="]);
        } else if firmware == Firmware::UBoot {
            let rom = unpacked("u-boot-qemu")?.join("usr/lib/u-boot/qemu-x86_64/u-boot.rom");
            machine.arg("-bios").arg(rom);
            machine.args(["-device", "e1000,netdev=net,romfile="]);
        } else {
            machine.args(["-M", "pc,graphics=off"]);
            machine.args(["-device", "virtio-net-pci,netdev=net,bootindex=0"]);
        }
        if firmware == Firmware::UefiHttp {
            // UEFI randomises its initial TCP sequence numbers (RFC 6528), and opens no connection without an entropy
            // source.
            machine.args(["-device", "virtio-rng-pci"]);
            // Otherwise UEFI would try PXE first.
            for client in ["IPv4PXESupport", "IPv6PXESupport"] {
                machine.args(["-fw_cfg", &format!("name=opt/org.tianocore/{client},string=no")]);
            }
        }
        machine.args(hardware);
        Ok(Self {
            downloads: Vec::new(),
            cable,
            console,
            process: Process::start("a machine", machine, place.join("output"))?,
        })
    }

    /// Waits until half of one of the firmware's large files has arrived.
    pub fn has_half(&mut self, name: &str) -> anyhow::Result<()> {
        self.has(name, Download::has_half).map(drop)
    }

    /// Waits until one of the firmware's large files has arrived completely. Returns the longest pause between two of
    /// its blocks.
    pub fn has_all(&mut self, name: &str) -> anyhow::Result<Duration> {
        self.has(name, Download::is_whole)
    }

    fn has(&mut self, name: &str, enough: fn(&Download) -> bool) -> anyhow::Result<Duration> {
        eventually(&format!("{name} has come so far"), BOOT_WITHIN, || {
            self.alive()?;
            let said = self.said()?;
            let download = self.downloads.iter_mut().find(|download| download.name == name);
            let download = download.context("this firmware loads no such file")?;
            download.follow()?;
            ensure!(enough(download), "{download:?}; the console says {said:?}");
            Ok(download.longest_pause)
        })
    }

    /// Waits until Linux runs with `words` on its command line, and checks that all large files arrived intact. Returns
    /// the longest pause of any download.
    pub fn runs_linux(&mut self, words: &str) -> anyhow::Result<Duration> {
        let findings = eventually("Linux runs", BOOT_WITHIN, || {
            self.alive()?;
            let said = self.said()?;
            let findings = linux::findings(&said).map(str::to_owned);
            findings.with_context(|| format!("the console says {said:?}"))
        })?;
        linux::check(&findings, words)?;
        let mut longest = Duration::ZERO;
        for download in &mut self.downloads {
            download.follow()?;
            ensure!(
                download.is_whole(),
                "not the whole file came, or other bytes: {download:?}"
            );
            longest = longest.max(download.longest_pause);
        }
        Ok(longest)
    }

    /// Waits until the console shows `text`.
    pub fn says(&self, text: &str) -> anyhow::Result<()> {
        eventually(text, BOOT_WITHIN, || {
            let said = self.said()?;
            ensure!(said.contains(text), "the console says {said:?}");
            Ok(())
        })
    }

    /// Waits until the console shows one of `texts`, and returns the first of them that it shows.
    pub fn says_one_of<'a>(&self, texts: &[&'a str]) -> anyhow::Result<&'a str> {
        eventually(&texts.join(" or "), BOOT_WITHIN, || {
            let said = self.said()?;
            let found = texts.iter().find(|text| said.contains(**text));
            found
                .copied()
                .with_context(|| format!("the console says {said:?}"))
        })
    }

    /// Waits until the machine has sent and received this many bytes, and then stops its CPU until [`Machine::resume`].
    pub fn pause_after(&self, bytes: u64) -> anyhow::Result<()> {
        eventually("the download runs", BOOT_WITHIN, || {
            let captured = fs::metadata(&self.cable).context("reading the capture")?.len();
            ensure!(
                captured >= bytes,
                "{captured} bytes; the console says {:?}",
                self.said()?
            );
            Ok(())
        })?;
        self.process.signal(Signal::STOP)
    }

    /// Continues after [`Machine::pause_after`].
    pub fn resume(&self) -> anyhow::Result<()> {
        self.process.signal(Signal::CONT)
    }

    fn alive(&self) -> anyhow::Result<()> {
        ensure!(
            self.process.is_alive(),
            "QEMU has ended: {}",
            self.process.output()
        );
        Ok(())
    }

    /// The tail of the console output.
    fn said(&self) -> anyhow::Result<String> {
        let mut said = Vec::new();
        match File::open(&self.console) {
            Ok(mut file) => file.read_to_end(&mut said).context("reading the console")?,
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => bail!("reading the console: {error}"),
        };
        Ok(String::from_utf8_lossy(&said[said.len().saturating_sub(2000)..]).into_owned())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.process.signal(Signal::KILL).ok();
        self.process.wait(BOOT_WITHIN).ok();
        ip("link del guest").ok();
    }
}
