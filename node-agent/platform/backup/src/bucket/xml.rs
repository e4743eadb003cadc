//! The XML documents of S3 and STS. Namespaces are ignored, because servers differ in them.

use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The response to `ListObjectsV2`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListPage {
    #[serde(default)]
    pub(super) contents: Vec<ListedObject>,
    #[serde(default)]
    pub(super) is_truncated: bool,
    pub(super) next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListedObject {
    /// As the server wrote it, which may be URL-encoded.
    pub(super) key: String,
}

/// The response to `CreateMultipartUpload`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MultipartUpload {
    pub(super) upload_id: String,
}

pub(super) fn parse<T: DeserializeOwned>(document: impl AsRef<[u8]>) -> Result<T, quick_xml::DeError> {
    quick_xml::de::from_reader(document.as_ref())
}

/// The request body of `CompleteMultipartUpload`, for the parts with these ETags.
pub(super) fn part_list(tags: &[String]) -> String {
    let parts = tags.iter().zip(1..).map(|(tag, number)| {
        let tag = quick_xml::escape::partial_escape(tag);
        format!("<Part><ETag>{tag}</ETag><PartNumber>{number}</PartNumber></Part>")
    });
    format!(
        "<CompleteMultipartUpload>{}</CompleteMultipartUpload>",
        String::from_iter(parts)
    )
}

/// The text of the first element of this name, wherever it is.
pub(super) fn text(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let raw = rest.split_once("</")?.0.trim();
    Some(
        quick_xml::escape::unescape(raw)
            .unwrap_or(raw.into())
            .into_owned(),
    )
}

/// Like [`text`], but for error messages: on one line, and truncated to [`SHOWN_CHARS_MAX`]. Empty if the element is
/// missing.
pub(super) fn shown(document: &str, name: &str) -> String {
    let text = text(document, name)
        .unwrap_or_default()
        .replace(char::is_control, " ");
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

const SHOWN_CHARS_MAX: usize = 300;
