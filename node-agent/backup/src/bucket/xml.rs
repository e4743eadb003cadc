//! Reads single elements of the small XML documents that S3 and STS respond with.

/// The text of the first element of this name, with XML's predefined entities resolved.
pub(super) fn text(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&apos;", "'"),
        ("&amp;", "&"),
    ];
    let raw = rest.split_once("</")?.0.trim().to_owned();
    Some(
        entities
            .iter()
            .fold(raw, |text, (entity, character)| text.replace(entity, character)),
    )
}

/// Like [`text`], but for error messages: on one line, and truncated to [`SHOWN_CHARS_MAX`]. Empty if the element is
/// missing.
pub(super) fn shown(document: &str, name: &str) -> String {
    let text = text(document, name).unwrap_or_default();
    text.replace(char::is_control, " ")
        .chars()
        .take(SHOWN_CHARS_MAX)
        .collect()
}

const SHOWN_CHARS_MAX: usize = 300;
