//! Maps file name extensions to media types.

/// The types that `mime_guess` lacks or names otherwise, and their extensions. UEFI HTTP boot recognizes
/// `application/efi`, and falls back to the file name for all other types (UEFI specification, 24.7.5.1.3).
const OWN_TYPES: &[(&str, &[&str])] = &[
    // On a boot server, these are GRUB's modules and a kernel's configuration, not video and XML.
    (UNKNOWN, &["mod", "config"]),
    ("application/efi", &["efi"]),
    ("application/gzip", &["tgz"]),
    ("application/x-tar", &["tar"]),
    ("application/x-xz", &["xz"]),
    ("application/zstd", &["zst"]),
    ("font/woff", &["woff"]),
    ("image/vnd.microsoft.icon", &["ico"]),
    ("text/javascript", &["mjs"]),
    (
        "text/plain; charset=utf-8",
        &[
            "txt", "cfg", "conf", "ini", "ipxe", "ks", "log", "md", "seed", "sh", "yaml", "yml",
        ],
    ),
];

const UNKNOWN: &str = "application/octet-stream";

/// How a file is presented to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Media {
    pub(super) media_type: &'static str,
    /// Whether browsers are told to run no scripts in the file. A script would act with the passwords that the
    /// browser's user has entered for this server.
    pub(super) is_sandboxed: bool,
}

impl Media {
    /// The type of the first of `names` that has a known extension. `is_from_clients` says that clients can influence
    /// the content, as with uploads and templates.
    pub(crate) fn of(names: [&str; 2], is_from_clients: bool) -> Self {
        let media_type = names.into_iter().find_map(by_extension);
        let media_type = media_type.unwrap_or(UNKNOWN);
        let can_have_scripts = media_type.ends_with("html") || media_type.ends_with("xml");
        Self {
            media_type,
            is_sandboxed: is_from_clients && can_have_scripts,
        }
    }
}

fn by_extension(name: &str) -> Option<&'static str> {
    let (_, extension) = name.rsplit_once('.')?;
    let has_it = |known: &[&str]| known.iter().any(|known| extension.eq_ignore_ascii_case(known));
    let own = OWN_TYPES.iter().find(|(_, known)| has_it(known));
    // The library's unregistered and vendor types mislead: `.rpm` would be RealAudio, and `example.org` a Lotus file.
    let is_standard = |found: &&str| *found != UNKNOWN && !found.contains("/x-") && !found.contains("/vnd.");
    own.map(|(media_type, _)| *media_type)
        .or_else(|| mime_guess::from_ext(extension).first_raw().filter(is_standard))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_known_extension_counts_and_pages_of_clients_run_no_scripts() {
        for (names, is_from_clients, expected) in [
            (["x.EFI", "bootme.txt"], false, ("application/efi", false)),
            (["a.d/phone", "a.xml"], true, ("text/xml", true)),
            (["index.html", ""], false, ("text/html", false)),
            (["index.html", ""], true, ("text/html", true)),
            (["a.svg", ""], true, ("image/svg+xml", true)),
            (["a.xhtml", ""], true, ("application/xhtml+xml", true)),
            (["shim.bin", "boot.efi"], false, ("application/efi", false)),
            (["web.example.org", "a.JSON"], true, ("application/json", false)),
            (
                ["linux.mod", "a.config"],
                false,
                ("application/octet-stream", false),
            ),
            (["a.rpm", "a.iso"], false, ("application/octet-stream", false)),
            (["vmlinuz", "a.0"], true, ("application/octet-stream", false)),
        ] {
            let media = Media::of(names, is_from_clients);
            assert_eq!((media.media_type, media.is_sandboxed), expected, "{names:?}");
        }
    }
}
