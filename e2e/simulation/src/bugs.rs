//! All bugs that can be planted, for `--plant`. Each crate lists its own, beside the code that misbehaves.

use clap::builder::{PossibleValue, PossibleValuesParser};

/// Accepts the name of a bug. The help lists all of them.
pub(crate) fn parser() -> PossibleValuesParser {
    let all = [
        wal::simulation::BUGS,
        replication::simulation::BUGS,
        kv_core::planted::BUGS,
        kv_server::server::simulated::BUGS,
    ];
    let named = all.into_iter().flatten();
    named
        .map(|(name, does)| PossibleValue::new(*name).help(*does))
        .into()
}
