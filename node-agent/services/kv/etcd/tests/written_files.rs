//! Written files read back unchanged. `tests/etcd/restore` checks that etcd accepts them.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::cell::Cell;
use std::io::Cursor;
use std::time::Duration;

use etcd_api::snapshot::{KeyValue, Lease, Snapshot, SnapshotFile, WriteError};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// More pages than one branch can have as children, so that the tree has three levels.
const MANY_PAGES: usize = 200;

fn write(revision: u64, leases: &[Lease], keys: &[KeyValue]) -> Result<Vec<u8>, WriteError> {
    let file = SnapshotFile::try_new(revision, leases.iter().copied(), keys.iter().cloned())?;
    let bytes = file.bytes();
    let chunks = file.collect::<Result<Vec<_>, _>>()?;
    let (_, whole) = chunks.split_last().unwrap();
    assert!(whole.iter().all(|chunk| chunk.len() >= 64 * 1024));
    let file = chunks.concat();
    assert_eq!(file.len() as u64, bytes);
    Ok(file)
}

/// Writes a store and compares it with what is read.
fn check(revision: u64, leases: &[Lease], mut keys: Vec<KeyValue>) -> usize {
    let file = write(revision, leases, &keys).unwrap();
    let bytes = file.len();
    let snapshot = Snapshot::read(Cursor::new(file)).unwrap();
    assert!(snapshot.has_sum);
    assert_eq!(snapshot.revision, revision);
    assert_eq!(snapshot.compacted, if revision == 1 { 0 } else { revision });
    assert_eq!(snapshot.leases, leases);
    keys.sort_by(|one, other| one.key.cmp(&other.key));
    let read: Vec<_> = snapshot.keys.map(Result::unwrap).collect();
    assert!(read == keys, "{read:?}\nare not\n{keys:?}");
    bytes
}

fn key(name: &'static str, mod_revision: u64) -> KeyValue {
    KeyValue {
        key: name.into(),
        value: "value".into(),
        create_revision: mod_revision,
        mod_revision,
        version: 1,
        lease: None,
    }
}

/// Keys in the order of their changes. Some share a revision.
fn keys() -> impl Strategy<Value = Vec<KeyValue>> {
    let value_bytes = prop_oneof![8 => 0..3000_usize, 1 => 3000..20_000_usize];
    let fields = (
        value_bytes,
        any::<u32>(),
        0..3_u64,
        1..9_u8,
        prop::option::of(1..i64::MAX),
    );
    let names = prop::collection::vec(any::<u8>(), 1..40);
    prop::collection::btree_map(names, fields, 0..600).prop_map(|keys| {
        let mut keys: Vec<_> = keys.into_iter().collect();
        keys.sort_by_key(|(_, (_, order, ..))| *order);
        let mut revision = 1;
        let record = |(key, (bytes, order, later, version, lease)): (Vec<u8>, _)| {
            revision += later;
            KeyValue {
                key: key.into(),
                value: vec![version; bytes].into(),
                create_revision: u64::from(order) % revision + 1,
                mod_revision: revision,
                version: version.into(),
                lease,
            }
        };
        keys.into_iter().map(record).collect()
    })
}

fn leases() -> impl Strategy<Value = Vec<Lease>> {
    prop::collection::btree_map(1..i64::MAX, 1..9_000_000_000_u64, 0..300).prop_map(|leases| {
        let lease = |(id, seconds)| Lease {
            id,
            ttl: Duration::from_secs(seconds),
            remaining: Duration::from_secs(seconds),
        };
        leases.into_iter().map(lease).collect()
    })
}

#[test]
fn any_store_is_read_as_it_was_written() {
    let config = ProptestConfig {
        cases: 24,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    };
    let large = Cell::new(0);
    proptest!(config, |(keys in keys(), leases in leases(), later in 0..2_u64)| {
        let revision = keys.last().map_or(1, |key| key.mod_revision) + later;
        let bytes = check(revision, &leases, keys);
        large.set(large.get() + usize::from(bytes > MANY_PAGES * 4096));
    });
    assert!(large.get() > 5, "only {} trees had three levels", large.get());
}

#[test]
fn a_new_store_has_revision_1() {
    check(1, &[], vec![]);
    assert_eq!(write(0, &[], &[]), write(1, &[], &[]));
}

#[test]
fn the_revision_stays_when_the_last_change_deleted_a_key() {
    check(9, &[], vec![]);
    check(9, &[], vec![key("a", 3)]);
    // What `etcdutl snapshot status` finds last: a deletion at revision 9.
    let record = b"\0\0\0\0\0\0\0\x09_\0\0\0\0\0\0\0\0t";
    let file = write(9, &[], &[key("a", 3)]).unwrap();
    assert!(file.windows(record.len()).any(|bytes| bytes == record));
}

#[test]
fn large_values_share_pages() {
    // Without sharing a leaf, each value would need two pages.
    let value = vec![1; 4097];
    let names: Vec<String> = (100..200).map(|number| number.to_string()).collect();
    let keys = names.iter().map(|name| KeyValue {
        key: name.clone().into(),
        value: value.clone().into(),
        ..key("", 2)
    });
    let bytes = check(2, &[], keys.collect());
    assert!(bytes < 150 * 4096, "{bytes}");
}

#[test]
fn a_lease_has_whole_seconds_and_all_of_them() {
    let lease = |ttl, remaining| Lease {
        id: 7,
        ttl: Duration::from_millis(ttl),
        remaining: Duration::from_millis(remaining),
    };
    let file = write(1, &[lease(59_001, 1000)], &[]).unwrap();
    let snapshot = Snapshot::read(Cursor::new(file)).unwrap();
    assert_eq!(snapshot.leases, [lease(60_000, 60_000)]);
}

#[test]
fn what_etcd_cannot_have_is_refused() {
    let error = |revision, keys: &[KeyValue]| write(revision, &[], keys).unwrap_err().to_string();
    assert!(
        error(5, &[key("a", 3), key("b", 2)]).contains("revision 2: the keys are not sorted by revision")
    );
    assert!(error(5, &[key("a", 6)]).contains("revision 6: the store has no such revision"));
    assert!(error(5, &[key("a", 0)]).contains("no such revision"));
    assert!(error(5, &[key("", 1)]).contains("it is empty"));
    assert!(error(1 << 63, &[]).contains("etcd has no revision 9223372036854775808"));
    let old = KeyValue {
        version: 1 << 63,
        ..key("a", 1)
    };
    assert!(error(5, &[old]).contains("a number is greater"));
    let long = KeyValue {
        value: vec![0; 32 << 20].into(),
        ..key("a", 1)
    };
    assert!(error(5, &[long]).contains("longer than 32 MiB"));
}

#[test]
fn keys_that_changed_since_they_were_counted_end_the_file_with_an_error() {
    let bytes = Cell::new(10);
    let keys = (1..100).map(|revision| KeyValue {
        value: vec![0; bytes.get()].into(),
        ..key("a", revision)
    });
    let mut file = SnapshotFile::try_new(100, [], keys).unwrap();
    bytes.set(100);
    assert_eq!(file.next(), Some(Err(WriteError::ChangedKeys)));
    assert_eq!(file.next(), None);
}
