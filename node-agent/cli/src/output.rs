//! The standard streams of a command that must finish its work, and report its result, after `head` has closed the pipe.
//!
//! A command that only streams, such as `files get`, uses those of `std`, so that a closed pipe ends it.

use std::io::{self, Write};

/// Standard output. Writing to a closed pipe succeeds, and discards the text.
#[must_use]
pub fn stdout() -> impl Write {
    Discarding(io::stdout())
}

/// Standard error. Writing to a closed pipe succeeds, and discards the text.
#[must_use]
pub fn stderr() -> impl Write {
    Discarding(io::stderr())
}

struct Discarding<W>(W);

fn unless_closed<T>(result: io::Result<T>, discarded: T) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(discarded),
        other => other,
    }
}

impl<W: Write> Write for Discarding<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        crate::progress::erase();
        unless_closed(self.0.write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        unless_closed(self.0.flush(), ())
    }
}
