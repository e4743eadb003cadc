//! One command serves a plain directory to boot loaders and IP phones, with the request patterns that each of them
//! uses.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::wire::{Packet, ack, decode, request};
use e2e::{Client, Group, GroupOptions};

/// What is in the directory. Each file holds its own path.
const FILES: &[&str] = &[
    "debian-installer/amd64/boot-screens/ldlinux.c32",
    "debian-installer/amd64/boot-screens/syslinux.cfg",
    "debian-installer/amd64/grub/grub.cfg",
    "debian-installer/amd64/grubx64.efi",
    "debian-installer/amd64/linux",
    "debian-installer/amd64/pxelinux.0",
    "netboot.xyz.kpxe",
    "netboot.xyz-snponly.efi",
    "menu.ipxe",
    "000000000000.cfg",
    "sip.ld",
    "y000000000028.cfg",
    "0015651a2b3c.cfg",
    "SEP001122AABBCC.cnf.xml",
    "d9780558/start4.elf",
    "d9780558/config.txt",
    "bootcode.bin",
    "Boot/BCD",
];

/// The links that Debian's netboot archive has.
const LINKS: &[(&str, &str)] = &[
    ("ldlinux.c32", "debian-installer/amd64/boot-screens/ldlinux.c32"),
    ("pxelinux.0", "debian-installer/amd64/pxelinux.0"),
    ("pxelinux.cfg", "debian-installer/amd64/pxelinux.cfg"),
    (
        "debian-installer/amd64/pxelinux.cfg/default",
        "../boot-screens/syslinux.cfg",
    ),
];

/// A kind of device: its options (RFC 2347), the names that it requests, and the files that it gets. Each probes for
/// names that do not exist, and moves to the next one on "File not found".
struct Device {
    options: &'static [(&'static str, &'static str)],
    asks: &'static [(&'static str, Option<&'static str>)],
}

const DEVICES: &[Device] = &[
    // PXELINUX.
    Device {
        options: &[("tsize", "0"), ("blksize", "1408")],
        asks: &[
            ("pxelinux.0", Some("debian-installer/amd64/pxelinux.0")),
            (
                "ldlinux.c32",
                Some("debian-installer/amd64/boot-screens/ldlinux.c32"),
            ),
            ("pxelinux.cfg/01-52-54-00-12-34-56", None),
            ("pxelinux.cfg/0A630714", None),
            (
                "pxelinux.cfg/default",
                Some("debian-installer/amd64/boot-screens/syslinux.cfg"),
            ),
            (
                "debian-installer/amd64/linux",
                Some("debian-installer/amd64/linux"),
            ),
        ],
    },
    // shim, the first stage of Secure Boot. If the directory name ends in a slash, its paths contain a double slash.
    Device {
        options: &[("blksize", "512"), ("windowsize", "4")],
        asks: &[
            ("debian-installer/amd64/revocations_sbat.efi", None),
            (
                "debian-installer/amd64/grubx64.efi",
                Some("debian-installer/amd64/grubx64.efi"),
            ),
            (
                "debian-installer/amd64//grubx64.efi",
                Some("debian-installer/amd64/grubx64.efi"),
            ),
        ],
    },
    // GRUB.
    Device {
        options: &[("blksize", "1024"), ("tsize", "0")],
        asks: &[
            ("/debian-installer/amd64/grub/x86_64-efi/command.lst", None),
            (
                "/debian-installer/amd64/grub/grub.cfg",
                Some("debian-installer/amd64/grub/grub.cfg"),
            ),
        ],
    },
    // UEFI, and iPXE as netboot.xyz builds it.
    Device {
        options: &[("tsize", "0"), ("blksize", "1468"), ("windowsize", "4")],
        asks: &[("netboot.xyz-snponly.efi", Some("netboot.xyz-snponly.efi"))],
    },
    Device {
        options: &[("blksize", "1432"), ("tsize", "0")],
        asks: &[
            ("netboot.xyz.kpxe", Some("netboot.xyz.kpxe")),
            ("/local-vars.ipxe", None),
            ("/MAC-525400123456.ipxe", None),
            ("/menu.ipxe", Some("menu.ipxe")),
        ],
    },
    // Raspberry Pi: the directory is named after its serial number.
    Device {
        options: &[("tsize", "0"), ("blksize", "1024")],
        asks: &[
            ("bootcode.bin", Some("bootcode.bin")),
            ("bootsig.bin", None),
            ("d9780558/start4.elf", Some("d9780558/start4.elf")),
            ("d9780558/config.txt", Some("d9780558/config.txt")),
            ("d9780558/recover4.elf", None),
        ],
    },
    // Telephones: Polycom, Yealink, Cisco.
    Device {
        options: &[],
        asks: &[
            ("0004f2aabbcc.cfg", None),
            ("000000000000.cfg", Some("000000000000.cfg")),
            ("2345-12600-001.sip.ld", None),
            ("sip.ld", Some("sip.ld")),
            ("0015651a2b3c.boot", None),
            ("y000000000000.boot", None),
            ("y000000000028.cfg", Some("y000000000028.cfg")),
            ("0015651a2b3c.cfg", Some("0015651a2b3c.cfg")),
            ("CTLSEP001122AABBCC.tlv", None),
            ("SEP001122AABBCC.cnf.xml", Some("SEP001122AABBCC.cnf.xml")),
        ],
    },
    // Windows' boot manager.
    Device {
        options: &[("tsize", "0"), ("blksize", "1456"), ("windowsize", "4")],
        asks: &[("\\Boot\\BCD", Some("Boot/BCD"))],
    },
];

/// Polycom phones upload logs and settings under names that start with their MAC address, which always has this prefix.
const POLYCOM: &str = "0004f2";

fn fill(root: &Path) -> anyhow::Result<()> {
    let place = |name: &str| -> anyhow::Result<_> {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(root))?;
        Ok(path)
    };
    for name in FILES {
        std::fs::write(place(name)?, name)?;
    }
    for (name, target) in LINKS {
        std::os::unix::fs::symlink(target, place(name)?)?;
    }
    Ok(())
}

/// Requests a file and aborts after the first block, as a Raspberry Pi does for a file that it has already requested.
fn ask_in_vain(group: &Group, name: &str, device: &Device) -> anyhow::Result<()> {
    let mut client = group.raw_client()?;
    let mut next = request(1, name, "octet", device.options);
    while let Packet::Oack { .. } = decode(client.ask(&next)?)? {
        next = ack(0).to_vec();
    }
    client.send(b"\0\x05\0\0Early terminate\0")
}

/// Checks what a device gets for a name.
fn check(group: &Group, device: &Device, name: &str, file: Option<&str>) -> anyhow::Result<()> {
    let mut client = group.raw_client()?;
    let Some(file) = file else {
        // RFC 1350 §5: "File not found". Boot loaders try the next name only on this code.
        let (code, message) = client.download(name, device.options)?.refusal()?;
        ensure!(code == 1, "code {code}: {message}");
        return Ok(());
    };
    // UEFI's client first requests the size, and then sends a new request.
    client.ask(&request(1, name, "octet", device.options))?;
    client.send(b"\0\x05\0\x08User aborted the transfer\0")?;
    ask_in_vain(group, name, device)?;
    let download = group.download(name, device.options)?.file()?;
    ensure!(download.bytes == file.as_bytes(), "it gets {download:?}");
    // Clients abort if they are granted an option that they did not request.
    let size = file.len().to_string();
    let expected = device.options.iter().map(|(option, value)| match *option {
        "tsize" => ("tsize".to_owned(), size.clone()),
        _ => ((*option).to_owned(), (*value).to_owned()),
    });
    let granted: BTreeMap<_, _> = download.granted.into_iter().flatten().collect();
    ensure!(granted == expected.collect(), "{granted:?} is granted");
    Ok(())
}

/// Telephones can also use HTTP, for the same names.
fn check_http(group: &Group, name: &str, file: Option<&str>) -> anyhow::Result<()> {
    let output = group.http(name).args(["-f"]).command().output()?;
    let expected = file.unwrap_or_default().as_bytes();
    ensure!(
        output.status.success() == file.is_some() && output.stdout == expected,
        "over HTTP: {output:?}"
    );
    Ok(())
}

#[test]
fn devices_find_their_files_in_a_plain_directory() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    fill(root.path())?;
    let group = Group::start_with(GroupOptions {
        tftp_root: Some(root.path().to_owned()),
        tftp_uploads: Some(POLYCOM),
        ..GroupOptions::default()
    })?;
    group.await_output("files imported")?;
    for device in DEVICES {
        for (name, file) in device.asks {
            check(&group, device, name, *file).with_context(|| name.to_string())?;
            if device.options.is_empty() {
                // A member may know a file some milliseconds later than the leader.
                eventually(name, DEADLINE, || check_http(&group, name, *file))?;
            }
        }
    }

    let (log, name) = (group.scratch().join("log"), format!("{POLYCOM}aabbcc-boot.log"));
    for content in ["started\n", "started\nstarted again\n"] {
        std::fs::write(&log, content)?;
        // An upload that coincides with a leader change has to be retried.
        eventually("the log is there", DEADLINE, || {
            Client::TftpHpa.upload(group.tftp_port(), &log, &name, DEADLINE)?;
            ensure!(group.get(&name)? == content.as_bytes());
            Ok(())
        })?;
    }
    Ok(())
}
