//! Finds iPXE's builds on this machine. Distributions name them differently, so each is identified by its header.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use tftp_server::boot::Platform;

use super::{BootFiles, program};

/// Where the packages of Debian, Fedora and Arch install iPXE.
const SYSTEM_DIRS: [&str; 2] = ["/usr/lib/ipxe", "/usr/share/ipxe"];
/// Size limit for a build. With all drivers, iPXE has about 1 MiB, and GRUB 4 MiB.
pub(super) const LOADER_BYTES_MAX: u64 = 16 << 20;

/// One build of iPXE for each platform that has one.
#[derive(Debug)]
pub(super) struct Loaders {
    builds: BTreeMap<Platform, Vec<u8>>,
    /// Whether the administrator named the directory. Only then do the builds replace the group's.
    is_chosen: bool,
}

impl Loaders {
    /// Searches `chosen`, or else the system's directories, and the directories right below.
    pub(super) fn find(chosen: Option<&Path>) -> anyhow::Result<Self> {
        let dirs = chosen.map_or_else(|| SYSTEM_DIRS.map(Path::new).to_vec(), |dir| vec![dir]);
        let mut files: Vec<_> = dirs.into_iter().flat_map(entries).collect();
        files.extend(files.clone().iter().flat_map(|dir| entries(dir)));
        // `snponly` uses the firmware's driver of the card that booted, so it works with every card.
        files.sort_by_key(|file| (!name_of(file).contains("snponly"), file.clone()));
        let mut builds = BTreeMap::new();
        for file in files {
            let name = name_of(&file);
            let is_bios = name == "undionly.kpxe";
            let is_uefi = name.ends_with(".efi") && (name.contains("ipxe") || name.contains("snp"));
            let is_usable =
                fs::metadata(&file).is_ok_and(|file| file.is_file() && file.len() <= LOADER_BYTES_MAX);
            if is_usable && (is_bios || is_uefi) {
                let build = fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
                let bios = is_bios.then_some(Platform::Bios);
                if let Some(platform) = bios.or_else(|| program::platform(&build)) {
                    builds.entry(platform).or_insert(build);
                }
            }
        }
        if let Some(dir) = chosen {
            let dir = dir.display();
            ensure!(
                !builds.is_empty(),
                "--loaders {dir}: it has no undionly.kpxe, snponly.efi or ipxe.efi"
            );
        }
        Ok(Self {
            builds,
            is_chosen: chosen.is_some(),
        })
    }

    /// Fails unless this machine or the group has a build.
    pub(super) fn require(&self, stored: &BootFiles<'_>) -> anyhow::Result<()> {
        let has = |own: &Platform| self.builds.contains_key(own) || stored.has(own.loader());
        let platforms = [Platform::Bios, Platform::UefiX64, Platform::UefiArm64];
        ensure!(
            platforms.iter().any(has),
            "iPXE is missing: install the package `ipxe` (Fedora: `ipxe-bootimgs`), or name a directory with --loaders"
        );
        Ok(())
    }

    pub(super) async fn store(&self, stored: &BootFiles<'_>) -> anyhow::Result<()> {
        for (platform, build) in &self.builds {
            if self.is_chosen || !stored.has(platform.loader()) {
                stored.update("iPXE", platform.loader(), build).await?;
            }
        }
        Ok(())
    }
}

/// The entries of a directory; none if it is no readable directory.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

pub(super) fn name_of(file: &Path) -> String {
    file.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(machine: u16, mark: u8) -> Vec<u8> {
        [
            &[0; 0x3c][..],
            &[0x40, 0, 0, 0],
            b"PE\0\0",
            &machine.to_le_bytes(),
            &[mark],
        ]
        .concat()
    }

    #[test]
    fn builds_are_identified_by_their_header_and_snponly_is_preferred() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Loaders::find(Some(dir.path())).is_err());
        fs::create_dir(dir.path().join("arm")).unwrap();
        for (name, content) in [
            ("ipxe.efi", program(0x8664, 1)),
            ("snponly.efi", program(0x8664, 2)),
            ("arm/ipxe.efi", program(0xaa64, 3)),
            ("grub.efi", program(0x014c, 4)),
            ("ipxe-broken.efi", vec![0xff; 100]),
        ] {
            fs::write(dir.path().join(name), content).unwrap();
        }
        assert_eq!(
            Vec::from_iter(Loaders::find(Some(dir.path())).unwrap().builds),
            [
                (Platform::UefiX64, program(0x8664, 2)),
                (Platform::UefiArm64, program(0xaa64, 3))
            ]
        );
    }
}
