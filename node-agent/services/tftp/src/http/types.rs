//! Maps file name extensions to media types.

/// The media type for a file name.
///
/// UEFI HTTP boot recognizes its own media types (UEFI specification, 24.7.5.1.3), and falls back to the file name for
/// all others.
pub(super) fn of(name: &str) -> &'static str {
    let end = name.rsplit_once('.').map_or("", |(_, end)| end);
    let is = |known: &[&str]| known.iter().any(|known| end.eq_ignore_ascii_case(known));
    if is(&["efi"]) {
        "application/efi"
    } else if is(&["txt", "cfg", "conf", "ipxe", "ks", "log", "yaml", "yml"]) {
        "text/plain; charset=utf-8"
    } else if is(&["json"]) {
        "application/json"
    } else if is(&["xml"]) {
        "text/xml"
    } else {
        "application/octet-stream"
    }
}
