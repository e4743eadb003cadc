//! The HTML page of a directory listing.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Characters to percent-encode in links: all but the unreserved ones (RFC 3986 §2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// An entry of a directory listing, named relative to the directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    /// A subdirectory.
    Directory(String),
    /// A file and its size in bytes.
    File(String, u64),
}

/// Renders the listing of directory `name`, which is empty or ends with a slash. `is_cut` adds a note that the listing
/// is truncated.
pub(crate) fn listing(name: &str, entries: impl IntoIterator<Item = Entry>, is_cut: bool) -> String {
    let title = escape(&format!("/{name}"));
    let mut page = format!(
        "<!doctype html>\n<meta charset=\"utf-8\">\n<title>{title}</title>\n<h1>{title}</h1>\n<pre>\n"
    );
    if !name.is_empty() {
        page.push_str("<a href=\"../\">../</a>\n");
    }
    for entry in entries {
        let (name, slash, size) = match entry {
            Entry::Directory(name) => (name, "/", String::new()),
            Entry::File(name, size) => (name, "", format!(" {size}")),
        };
        let bytes = base::bytes::unescape(&name);
        let (link, name) = (percent_encode(&bytes, ESCAPED), escape(&name));
        page.push_str(&format!("<a href=\"./{link}{slash}\">{name}{slash}</a>{size}\n"));
    }
    page.push_str("</pre>\n");
    if is_cut {
        page.push_str("<p>This list is incomplete: the directory has too many files.</p>\n");
    }
    page
}

fn escape(text: &str) -> String {
    base::printable(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
}
