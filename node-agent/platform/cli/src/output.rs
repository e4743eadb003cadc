//! The standard streams of a command that must finish its work, and report its result, after `head` has closed the pipe.
//!
//! A command that only streams, such as `files get`, uses those of `std`, so that a closed pipe ends it.

use std::io::{self, IsTerminal as _, Write};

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

/// Whether a person can read a question and answer it.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks at the terminal. Only `y` and `yes` agree.
pub fn agrees(question: &str) -> io::Result<bool> {
    write!(stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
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
