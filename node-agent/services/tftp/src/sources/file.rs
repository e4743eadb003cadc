//! An opened file of any kind of source.

use bytes::Bytes;
use futures::stream::BoxStream;

/// An opened file of a source: its data, and its size if known.
pub(super) struct SourceFile {
    pub(super) bytes: BoxStream<'static, anyhow::Result<Bytes>>,
    pub(super) size: Option<u64>,
}
