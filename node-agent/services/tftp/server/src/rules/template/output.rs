//! Collects a template's output up to a limit, and escapes values in XML. Pure.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minijinja::{AutoEscape, Environment, Error, ErrorKind, escape_formatter};

use super::text::{escape, text};

/// The largest file that a template may produce, in bytes: four times the largest template.
pub(crate) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// The escaping that XML and HTML files have by default.
pub(super) const XML: AutoEscape = AutoEscape::Custom(Cow::Borrowed("xml"));

/// Buffers the rendered file. Bytes beyond [`OUTPUT_BYTES_MAX`] are counted but not stored.
#[derive(Default)]
pub(super) struct Output {
    bytes: Vec<u8>,
    written: Arc<AtomicUsize>,
}

impl Output {
    /// Creates the buffer for the renderings in `environment`, and sets the formatter that goes with it.
    pub(super) fn attach(environment: &mut Environment<'_>) -> Self {
        let output = Self::default();
        let written = output.written.clone();
        // Check the output size in the formatter, because the engine adds the template's line number to formatter
        // errors but not to writer errors.
        environment.set_formatter(move |out, state, value| {
            match state.auto_escape() {
                AutoEscape::Json => escape_formatter(out, state, value)?,
                mode if *mode == AutoEscape::None || value.is_safe() => {
                    out.write_str(&text(state, value)?)?
                }
                _ => out.write_str(&escape(&text(state, value)?))?,
            }
            check_size(&written)
        });
        output
    }

    /// Returns the output of a rendering that has ended with `rendered`, and empties the buffer for the next.
    pub(super) fn finish(&mut self, rendered: Result<(), Error>) -> Result<Vec<u8>, Error> {
        let size = check_size(&self.written);
        self.written.store(0, Ordering::Relaxed);
        let output = std::mem::take(&mut self.bytes);
        match (rendered, size) {
            (Ok(()), Ok(())) => Ok(output),
            (Err(error), _) if error.line().is_some() => Err(error),
            (_, Err(error)) | (Err(error), _) => Err(error),
        }
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let before = self.written.fetch_add(bytes.len(), Ordering::Relaxed);
        if before + bytes.len() <= OUTPUT_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        } else if before > 2 * OUTPUT_BYTES_MAX {
            // Stop in the middle of a single huge value. The formatter's size check would run only after the whole
            // value was written.
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_size(written: &AtomicUsize) -> Result<(), Error> {
    if written.load(Ordering::Relaxed) <= OUTPUT_BYTES_MAX {
        return Ok(());
    }
    Err(Error::new(ErrorKind::WriteFailure, too_large()))
}

/// The message for output beyond [`OUTPUT_BYTES_MAX`].
pub(super) fn too_large() -> String {
    format!("the output is larger than {} MiB", OUTPUT_BYTES_MAX >> 20)
}
