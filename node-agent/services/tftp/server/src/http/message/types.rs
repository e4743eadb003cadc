//! Maps file name extensions to media types.

/// The media types and their extensions. UEFI HTTP boot recognizes `application/efi`, and falls back to the file name
/// for all other types (UEFI specification, 24.7.5.1.3).
const TYPES: &[(&str, &[&str])] = &[
    ("application/efi", &["efi"]),
    ("application/gzip", &["gz", "tgz"]),
    ("application/json", &["json"]),
    ("application/pdf", &["pdf"]),
    ("application/wasm", &["wasm"]),
    ("application/x-tar", &["tar"]),
    ("application/x-xz", &["xz"]),
    ("application/zip", &["zip"]),
    ("application/zstd", &["zst"]),
    ("audio/mpeg", &["mp3"]),
    ("audio/wav", &["wav"]),
    ("font/woff", &["woff"]),
    ("font/woff2", &["woff2"]),
    ("image/bmp", &["bmp"]),
    ("image/gif", &["gif"]),
    ("image/jpeg", &["jpg", "jpeg"]),
    ("image/png", &["png"]),
    ("image/svg+xml", &["svg"]),
    ("image/vnd.microsoft.icon", &["ico"]),
    ("image/webp", &["webp"]),
    ("text/css", &["css"]),
    ("text/csv", &["csv"]),
    ("text/html", &["html", "htm"]),
    ("text/javascript", &["js", "mjs"]),
    (
        "text/plain; charset=utf-8",
        &[
            "txt", "cfg", "conf", "ini", "ipxe", "ks", "log", "md", "seed", "sh", "yaml", "yml",
        ],
    ),
    ("text/xml", &["xml"]),
];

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
        let media_type = media_type.unwrap_or("application/octet-stream");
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
    let found = TYPES.iter().find(|(_, known)| has_it(known));
    found.map(|(media_type, _)| *media_type)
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
            (["vmlinuz", "a.0"], true, ("application/octet-stream", false)),
        ] {
            let media = Media::of(names, is_from_clients);
            assert_eq!((media.media_type, media.is_sandboxed), expected, "{names:?}");
        }
    }
}
