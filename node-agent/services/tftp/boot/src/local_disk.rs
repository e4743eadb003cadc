//! The scripts that start the system on a machine's own disk. Pure.
//!
//! A BIOS continues with its disk when iPXE exits. UEFI firmware first tries its other network entries (PXE over IPv6, HTTP
//! over both IP versions), and waits about a minute for each. So there GRUB starts the disk's boot loader instead.

use crate::Platform;

/// The iPXE script that boots the local disk. It succeeds if the firmware must continue with its next boot entry.
pub const IPXE: &str = "#!ipxe
iseq ${platform} efi || exit 0
chain --timeout 5000 --autofree /quorate-boot/loaders/disk-${buildarch}.efi || exit 0
";

/// The iPXE script for a machine without a task: the firmware continues with its next boot entry, whatever that is.
pub const NEXT_ENTRY: &str = "#!ipxe\n";

/// The GRUB script that starts the only system on the disks. It returns if there are none or several, because only the
/// firmware knows the boot order. `EFI/BOOT` counts only if it is alone: installers on USB sticks have one too.
pub const GRUB: &str = r#"set quorate_cpu=x64
if [ "$grub_cpu" = arm64 ]; then set quorate_cpu=aa64; fi
set quorate_systems=
for quorate_directory in (hd*,*)/EFI/*; do
  if regexp '/[Bb][Oo][Oo][Tt]$' "$quorate_directory"; then continue; fi
  for quorate_name in "shim$quorate_cpu.efi" shim.efi "grub$quorate_cpu.efi" grub.efi "systemd-boot$quorate_cpu.efi" Boot/bootmgfw.efi; do
    if [ -f "$quorate_directory/$quorate_name" ]; then
      set quorate_loader="$quorate_directory/$quorate_name"
      set quorate_systems="x$quorate_systems"
      break
    fi
  done
done
if [ -z "$quorate_systems" ]; then
  for quorate_partition in (hd*,*); do
    if [ -f "$quorate_partition/EFI/BOOT/BOOT$quorate_cpu.EFI" ]; then
      set quorate_loader="$quorate_partition/EFI/BOOT/BOOT$quorate_cpu.EFI"
      set quorate_systems="x$quorate_systems"
    fi
  done
fi
if [ "$quorate_systems" = x ]; then
  regexp --set 1:root '^\(([^)]*)\)' "$quorate_loader"
  if chainloader "$quorate_loader"; then boot; fi
fi
"#;

/// The modules that [`GRUB`] needs.
pub const GRUB_MODULES: &str = "normal regexp test chain boot minicmd fat part_gpt part_msdos";

/// The group's file that [`IPXE`] runs on this platform: a GRUB with the script [`GRUB`] built in.
#[must_use]
pub const fn loader(platform: Platform) -> Option<&'static str> {
    match platform {
        Platform::UefiX64 => Some("quorate-boot/loaders/disk-x86_64.efi"),
        Platform::UefiArm64 => Some("quorate-boot/loaders/disk-arm64.efi"),
        Platform::Bios | Platform::UefiX86 | Platform::UefiArm32 => None,
    }
}
