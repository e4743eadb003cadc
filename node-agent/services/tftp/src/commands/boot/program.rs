//! Reads the headers of UEFI programs, which are PE files (UEFI specification §2.1.1), and what GRUB has built in. Pure.

use tftp_server::boot::Platform;

/// The offset of the certificate table's size from the end of the signature `PE`, in a 64-bit program.
const CERTIFICATES_SIZE: usize = 168;
/// The start of the list of what is built into a 64-bit GRUB: a magic number, padding, and the first item's offset.
const GRUB_ITEMS: &[u8] = b"mimg\0\0\0\0\x18\0\0\0\0\0\0\0";
/// The type of the item that names the directory of GRUB's configuration.
const GRUB_PREFIX: u32 = 3;

/// The firmware that runs this program; `None` if it is no UEFI program.
pub(super) fn platform(program: &[u8]) -> Option<Platform> {
    match u16::from_le_bytes(*headers(program)?.first_chunk()?) {
        0x014c => Some(Platform::UefiX86),
        0x8664 => Some(Platform::UefiX64),
        0x01c2 => Some(Platform::UefiArm32),
        0xaa64 => Some(Platform::UefiArm64),
        _ => None,
    }
}

/// Whether a 64-bit program has a signature. Only the machine knows whether it trusts the signer.
pub(super) fn is_signed(program: &[u8]) -> bool {
    let size = headers(program).and_then(|headers| number(headers, CERTIFICATES_SIZE));
    size.is_some_and(|size| size > 0)
}

/// Whether a GRUB has its TFTP client, which alone knows this option. A signed GRUB cannot load it later.
pub(super) fn speaks_tftp(grub: &[u8]) -> bool {
    position(grub, b"blksize").is_some()
}

/// The directory in which a GRUB looks for its configuration.
pub(super) fn grub_prefix(grub: &[u8]) -> Option<&str> {
    let mut items = grub.get(position(grub, GRUB_ITEMS)? + GRUB_ITEMS.len() + 8..)?;
    loop {
        // Each item starts with its type, and its size with these 8 bytes.
        let (kind, size) = (number(items, 0)?, usize::try_from(number(items, 4)?).ok()?);
        let content = items.get(8..size)?;
        if kind == GRUB_PREFIX {
            return Some(str::from_utf8(content).ok()?.trim_end_matches('\0'));
        }
        items = items.get(size.next_multiple_of(8)..)?;
    }
}

fn headers(program: &[u8]) -> Option<&[u8]> {
    let start = usize::try_from(number(program, 0x3c)?).ok()?;
    program.get(start..)?.strip_prefix(b"PE\0\0")
}

fn number(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn position(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grubs_prefix_is_found_behind_its_modules_and_not_in_a_damaged_list() {
        let module = b"\0\0\0\0\x10\0\0\0/module\0";
        let grub = [
            b"mimg",
            GRUB_ITEMS,
            &[0; 8],
            module,
            b"\x03\0\0\0\x10\0\0\0/grub\0\0\0",
        ]
        .concat();
        assert_eq!(grub_prefix(&grub), Some("/grub"));
        assert_eq!(grub_prefix(&grub[..grub.len() - 1]), None);
        assert_eq!(grub_prefix(&[GRUB_ITEMS, &[0; 64]].concat()), None);
    }
}
