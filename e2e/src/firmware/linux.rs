//! A minimal Linux for machines to boot: Debian's kernel, and an init script that reports on the console.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::data::sha256;
use crate::program::stock;

/// The kernel's file. It is the largest one that a machine loads.
pub(super) const KERNEL: &str = "linux";
/// The file name of the initramfs.
pub(super) const INITRAMFS: &str = "initramfs";

/// The init script. It checks the only large file in the initramfs, and prints `/answers` if the loader has added it.
const INIT: &str = "#!/bin/busybox sh
/bin/busybox mount -t proc proc /proc
echo \"Linux runs: $(/bin/busybox sha256sum /bin/busybox) $(/bin/busybox cat /proc/cmdline /answers 2>/dev/null | /bin/busybox xargs) all here\"
exec /bin/busybox sleep 1d
";

/// Puts both files into a directory.
pub(super) fn install(root: &Path) -> anyhow::Result<()> {
    let kernel = stock("vmlinuz", "linux-image-cloud-amd64")?;
    fs::copy(kernel, root.join(KERNEL)).context("copying the kernel")?;
    fs::write(root.join(INITRAMFS), initramfs()?).context("writing the initramfs")
}

/// The init script's report on its payload and command line, once it has appeared on the console.
pub(super) fn findings(console: &str) -> Option<&str> {
    let (_, said) = console.split_once("Linux runs: ")?;
    said.split_once(" all here").map(|(findings, _)| findings)
}

/// Fails unless Linux arrived intact and has `words` on its command line.
pub(super) fn check(findings: &str, words: &str) -> anyhow::Result<()> {
    let expected = sha256(&busybox()?);
    ensure!(
        findings.starts_with(&expected) && findings.contains(words),
        "Linux should find {expected} and {words:?}, and finds {findings}"
    );
    Ok(())
}

fn busybox() -> anyhow::Result<Vec<u8>> {
    fs::read(stock("busybox", "busybox-static")?).context("reading busybox")
}

/// An archive as cpio writes it with `--format newc` (Linux: Documentation/driver-api/early-userspace/buffer-format.rst).
fn initramfs() -> anyhow::Result<Vec<u8>> {
    const DIRECTORY: u32 = 0o040_755;
    const PROGRAM: u32 = 0o100_755;
    let busybox = busybox()?;
    let entries: [(&str, u32, &[u8]); 5] = [
        ("proc", DIRECTORY, b""),
        ("bin", DIRECTORY, b""),
        ("bin/busybox", PROGRAM, &busybox),
        ("init", PROGRAM, INIT.as_bytes()),
        ("TRAILER!!!", 0, b""),
    ];
    let mut archive = Vec::new();
    for (inode, (name, mode, content)) in entries.into_iter().enumerate() {
        // Inode, mode, two owners, links, time, size, four numbers of devices, length of the name, no checksum.
        let (size, name_bytes) = (content.len(), name.len() + 1);
        archive.extend(
            format!(
                "070701{inode:08x}{mode:08x}{0:016x}{1:08x}{0:08x}{size:08x}{0:032x}{name_bytes:08x}{0:08x}",
                0, 1
            )
            .bytes(),
        );
        archive.extend(name.bytes());
        archive.push(0);
        pad(&mut archive);
        archive.extend(content);
        pad(&mut archive);
    }
    Ok(archive)
}

/// Names and contents begin at multiples of four.
fn pad(archive: &mut Vec<u8>) {
    archive.resize(archive.len().next_multiple_of(4), 0);
}
