//! Prepares a profile for Secure Boot: finds a distribution's signed shim and GRUB, and leads that GRUB to the group.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use cli::output;
use futures::StreamExt as _;
use tftp_server::boot::{Platform, grub, script};

use super::attached::Attached;
use super::input::Input;
use super::loaders::{LOADER_BYTES_MAX, entries, name_of};
use super::{BootFiles, own_addresses, program};
use crate::commands::unless_missing;

/// Where the packages of Debian and Ubuntu install the signed programs, and where Fedora's do.
const SYSTEM_DIRS: [&str; 3] = ["/usr/lib/shim", "/usr/lib/grub", "/boot/efi/EFI"];
/// How many levels of directories are searched. An unpacked package has its GRUB on the fifth.
const DEPTH_MAX: usize = 5;
/// Maximum number of files and directories that are kept of each level.
const ENTRIES_MAX: usize = 20_000;
/// The names of shim and of GRUB, the best first. `*` stands for the CPU.
const SHIM_NAMES: [&str; 5] = [
    "shim*.efi.signed.latest",
    "shim*.efi.signed",
    "bootnet*.efi",
    "shim*.efi",
    "boot*.efi",
];
const GRUB_NAMES: [&str; 2] = ["grubnet*.efi.signed", "grub*.efi"];
/// The bytes at the start of a program that hold its headers.
const HEAD_BYTES: u64 = 4096;
/// Maximum bytes of an administrator's GRUB configuration that are searched for the line.
const CONFIG_BYTES_MAX: usize = 1 << 20;

/// What a group and its DHCP server need for a profile's GRUB.
#[derive(Debug)]
pub(super) struct SecureBoot {
    /// The group's file that this GRUB reads first, if it has a fixed one.
    config: Option<String>,
}

impl SecureBoot {
    /// Attaches shim and GRUB for the kernel's CPU, from `chosen` or the system, unless the administrator has.
    pub(super) async fn prepare(
        (kernel, cmdline): (Option<&Input>, &str),
        chosen: Option<&Path>,
        attached: &mut Attached,
    ) -> anyhow::Result<Self> {
        let kernel = kernel.context("--loader shim needs a kernel: GRUB cannot run an iPXE script")?;
        if !script::is_template(cmdline) {
            grub::words(cmdline)?;
        }
        let head = read_head(&kernel.path).with_context(|| format!("reading {}", kernel.name))?;
        if program::platform(&head).is_some() && !program::is_signed(&head) {
            let name = base::printable(&kernel.name);
            writeln!(
                output::stderr(),
                "warning: {name} is not signed, so Secure Boot will refuse it"
            )?;
        }
        // Only arm64 kernels come compressed, which hides their header.
        let platform = program::platform(&head).unwrap_or(match head.starts_with(b"\x1f\x8b") {
            true => Platform::UefiArm64,
            false => Platform::UefiX64,
        });
        let grub_name =
            grub::program(platform).context("--loader shim needs a kernel for x86-64 or arm64")?;
        let dirs = chosen.map_or_else(|| SYSTEM_DIRS.map(Path::new).to_vec(), |dir| vec![dir]);
        let files = files_below(dirs.into_iter().map(Path::to_owned).collect());
        for (name, patterns) in [(grub::SHIM, &SHIM_NAMES[..]), (grub_name, &GRUB_NAMES)] {
            if !attached.0.contains_key(name) {
                let found = find(&files, patterns, platform).with_context(|| {
                    format!(
                        "no signed {name} was found: install the packages `shim-signed` and `grub-efi-amd64-signed`, or \
                         name a directory with the kernel's distribution's shim and GRUB with --loaders"
                    )
                })?;
                attached.insert(name, Input::open(&found.to_string_lossy()).await?)?;
            }
        }
        let path = &attached.0[grub_name].path;
        ensure!(
            fs::metadata(path)?.len() <= LOADER_BYTES_MAX,
            "{grub_name} is too large to be GRUB"
        );
        let build = fs::read(path).with_context(|| format!("reading {grub_name}"))?;
        ensure!(
            program::speaks_tftp(&build),
            "this {grub_name} cannot use TFTP: use the build for networks, such as grubnetx64.efi.signed"
        );
        let prefix = program::grub_prefix(&build).and_then(|prefix| prefix.strip_prefix('/'));
        let config = prefix.map(|prefix| format!("{prefix}/{}", grub::CONFIG));
        let config = config.map(|name| name.trim_start_matches('/').to_owned());
        Ok(Self { config })
    }

    /// Stores GRUB's first configuration, unless the group has one, and prints what the administrator must add.
    pub(super) async fn store(&self, stored: &BootFiles<'_>) -> anyhow::Result<()> {
        if let Some(name) = &self.config {
            match read_config(stored, name).await? {
                None => {
                    stored
                        .update("GRUB's configuration", name, grub::entry().as_bytes())
                        .await?
                }
                Some(text) if text.lines().any(|line| line.trim() == grub::ENTRY_LINE) => {}
                Some(_) => writeln!(
                    output::stderr(),
                    "warning: GRUB will run the group's {name} instead of the profile, until it starts with this line:\n  {}",
                    grub::ENTRY_LINE
                )?,
            }
        }
        let client_address = stored.leader.status().await?.client_address;
        let named = client_address
            .rsplit_once(':')
            .and_then(|(host, _)| host.parse::<Ipv4Addr>().ok());
        let address = match named {
            Some(own) if own.is_unspecified() || own.is_loopback() => own_addresses().first().copied(),
            other => other,
        };
        let address = address.map_or_else(|| "ADDRESS".to_owned(), |address| address.to_string());
        Ok(stored.changes.say(format_args!(
            "GRUB ignores ProxyDHCP, so the DHCP server must name this server, and no boot file:\n  \
             dnsmasq:    dhcp-boot=,,{address}\n  \
             ISC dhcpd:  next-server {address};\n  \
             Kea:        \"next-server\": \"{address}\""
        ))?)
    }
}

/// The start of a file of the group; `None` if there is no such file.
async fn read_config(stored: &BootFiles<'_>, name: &str) -> anyhow::Result<Option<String>> {
    let response = stored
        .leader
        .ask(|client, _| async move { unless_missing(client.get_file(name).await) });
    let Some(response) = response.await.with_context(|| format!("reading {name}"))? else {
        return Ok(None);
    };
    let (mut chunks, mut bytes) = (response.chunks(), Vec::new());
    while bytes.len() < CONFIG_BYTES_MAX
        && let Some(chunk) = chunks.next().await
    {
        bytes.extend(chunk.map_err(|error| anyhow!("reading {name}: {error}"))?);
    }
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

fn files_below(mut level: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for _ in 0..DEPTH_MAX {
        let below = level.iter().flat_map(|dir| entries(dir));
        level = below.take(ENTRIES_MAX).collect();
        level.sort();
        files.extend(level.iter().filter(|file| file.is_file()).cloned());
    }
    files
}

/// The signed program with the first of these names.
fn find<'a>(files: &'a [PathBuf], patterns: &[&str], platform: Platform) -> Option<&'a PathBuf> {
    let cpu = if platform == Platform::UefiArm64 {
        "aa64"
    } else {
        "x64"
    };
    patterns.iter().find_map(|pattern| {
        let name = pattern.replace('*', cpu);
        let mut named = files.iter().filter(|file| name_of(file) == name);
        named.find(|file| read_head(file).is_ok_and(|head| program::is_signed(&head)))
    })
}

fn read_head(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}
