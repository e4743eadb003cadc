//! Reads an etcd snapshot file, and writes its contents into a new one. The script `tests/etcd/restore` uses this to
//! check that etcd can restore the files that this crate writes.
//!
//! ```text
//! cargo run -p etcd-snapshot --example rewrite OLD NEW
//! ```

use std::fs::File;
use std::io::Write as _;

use etcd_api::snapshot::{Snapshot, SnapshotFile};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut paths = std::env::args_os().skip(1);
    let (Some(old), Some(new)) = (paths.next(), paths.next()) else {
        return Err("usage: rewrite OLD NEW".into());
    };
    let snapshot = Snapshot::read(File::open(old)?)?;
    let mut keys = snapshot.keys.collect::<Result<Vec<_>, _>>()?;
    keys.sort_by_key(|key| key.mod_revision);
    let mut file = File::create(new)?;
    for chunk in SnapshotFile::try_new(snapshot.revision, snapshot.leases, keys.iter().cloned())? {
        file.write_all(&chunk?)?;
    }
    Ok(())
}
