//! A machine-wide lock for groups that need fixed ports.

use std::fs::File;

use anyhow::{Context, bail};
use rustix::fs::{FlockOperation, flock};

/// Waits until no other group on this machine uses fixed ports. The lock is released when the file is closed or the
/// process dies.
pub(super) fn claim() -> anyhow::Result<File> {
    let name = format!("quorate-e2e-{}.lock", rustix::process::getuid().as_raw());
    let path = std::env::temp_dir().join(name);
    let file = File::create(&path).with_context(|| format!("opening {}", path.display()))?;
    loop {
        match flock(&file, FlockOperation::LockExclusive) {
            Ok(()) => return Ok(file),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => bail!("locking {}: {error}", path.display()),
        }
    }
}
