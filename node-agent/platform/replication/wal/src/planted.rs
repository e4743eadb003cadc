//! Bugs that are planted on purpose, to verify that the simulation finds them. Compiled only with `--cfg simulation`.
//!
//! This module knows a bug only by its name. Each crate lists its bugs in a constant `BUGS`, and implements the
//! misbehaviour itself.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The name of a bug, and what it does, in a sentence.
pub type Bug = (&'static str, &'static str);

static PLANTED: OnceLock<String> = OnceLock::new();
static ACTED: AtomicU64 = AtomicU64::new(0);

/// Plants a bug in this process. Only the first call has an effect.
pub fn plant(name: &str) {
    PLANTED.get_or_init(|| name.to_owned());
}

/// Whether this bug is planted. Check it last before misbehaving, because [`acted`] counts how often this returned
/// true.
#[must_use]
pub fn is_planted(name: &str) -> bool {
    let is_planted = PLANTED.get().is_some_and(|planted| planted == name);
    if is_planted {
        ACTED.fetch_add(1, Ordering::Relaxed);
    }
    is_planted
}

/// How many times the planted bug has been triggered. Zero means that its name in `BUGS` differs from that in the code,
/// or that the code was never reached.
#[must_use]
pub fn acted() -> u64 {
    ACTED.load(Ordering::Relaxed)
}
