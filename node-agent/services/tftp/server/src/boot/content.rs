//! Recognises the files that are given for a kernel or an initrd by mistake. Pure.

/// The bytes at the start of a file that [`Content::of`] needs: an ISO's signature is at 32 KiB.
pub const HEAD_BYTES: usize = 0x8006;

/// What a file's first bytes say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// A bzImage, an EFI program or an arm64 image.
    Kernel,
    /// A cpio archive, which only an initrd is.
    Archive,
    /// Compressed data: an initrd, or a kernel that some loaders unpack.
    Compressed,
    /// An ISO 9660 image.
    Iso,
    /// An HTML page.
    WebPage,
    /// An iPXE script.
    Script,
    /// Anything else.
    Other,
}

impl Content {
    /// Recognises a file by its first [`HEAD_BYTES`] bytes.
    #[must_use]
    pub fn of(head: &[u8]) -> Self {
        let has =
            |offset: usize, magic: &[u8]| head.get(offset..).is_some_and(|rest| rest.starts_with(magic));
        let text = head
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(head)
            .trim_ascii_start();
        let text = text[..text.len().min(16)].to_ascii_lowercase();
        // gzip, xz, zstd, lz4 and bzip2
        let compressions: [&[u8]; 5] = [
            b"\x1f\x8b",
            b"\xfd7zXZ",
            b"\x28\xb5\x2f\xfd",
            b"\x02\x21\x4c\x18",
            b"BZh",
        ];
        match () {
            () if has(0x8001, b"CD001") => Self::Iso,
            () if has(0x202, b"HdrS") || has(0, b"MZ") || has(0x38, b"ARM\x64") => Self::Kernel,
            () if has(0, b"07070") => Self::Archive,
            () if compressions.iter().any(|magic| has(0, magic)) => Self::Compressed,
            () if text.starts_with(b"<!doctype html") || text.starts_with(b"<html") => Self::WebPage,
            () if text.starts_with(b"#!ipxe") => Self::Script,
            () => Self::Other,
        }
    }

    /// Why no machine can start this as a kernel with these initrds, with the remedy.
    #[must_use]
    pub fn kernel_fault(self, initrds: &[Self]) -> Option<&'static str> {
        match self {
            Self::Iso => Some(
                "is an ISO image, not a kernel: name the kernel and the initrd inside it, or the distribution's netboot files",
            ),
            Self::WebPage => Some(WEB_PAGE),
            Self::Script => Some("is an iPXE script, not a kernel: name it with --script"),
            Self::Archive => Some(INITRD),
            Self::Compressed if initrds.contains(&Self::Kernel) => Some(INITRD),
            Self::Kernel | Self::Compressed | Self::Other => None,
        }
    }

    /// Why this cannot be an initrd. An ISO can, for memdisk, and an EFI program can, for wimboot.
    #[must_use]
    pub fn initrd_fault(self) -> Option<&'static str> {
        (self == Self::WebPage).then_some(WEB_PAGE)
    }
}

const WEB_PAGE: &str = "is a web page: name the URL of the file itself, not of a page that links to it";
const INITRD: &str = "is an initrd, not a kernel: name the kernel first";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_page_and_initrd_are_refused_as_a_kernel() {
        let at = |offset, magic: &[u8]| Content::of(&[&vec![0; offset], magic].concat());
        let (kernel, gzip) = (at(0x202, b"HdrS"), at(0, b"\x1f\x8b\x08"));
        assert!(at(0x8001, b"CD001").kernel_fault(&[]).unwrap().contains("ISO"));
        assert_eq!(at(0, b"\n<!DOCTYPE HTML>").kernel_fault(&[]), Some(WEB_PAGE));
        assert_eq!(at(0, b"070701").kernel_fault(&[]), Some(INITRD));
        assert_eq!(gzip.kernel_fault(&[kernel]), Some(INITRD));
        assert_eq!(
            [gzip.kernel_fault(&[gzip]), kernel.kernel_fault(&[gzip])],
            [None, None]
        );
    }
}
