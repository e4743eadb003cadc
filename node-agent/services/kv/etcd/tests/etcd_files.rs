//! Files from real etcd releases must read as those releases responded, and corrupt files must give an error.
//! `tests/etcd/make` created the archives.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::cell::Cell;
use std::io::Cursor;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use etcd_api::snapshot::{Error, KeyValue, Snapshot};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::Deserialize;

const PAGE: usize = 4096;
const SUM: usize = 32;

/// One file of the archive of a release.
fn stored(release: &str, name: &str) -> Vec<u8> {
    // Cargo runs a test in the folder of its package.
    let compressed = std::fs::read(format!("tests/etcd/{release}.tar.xz")).unwrap();
    let (mut archive, mut file) = (Vec::new(), Vec::new());
    lzma_rs::xz_decompress(&mut &compressed[..], &mut archive).unwrap();
    let mut archive = tar::Archive::new(&archive[..]);
    let mut entries = archive.entries().unwrap().map(Result::unwrap);
    let mut entry = entries
        .find(|entry| entry.path_bytes() == name.as_bytes())
        .unwrap();
    std::io::copy(&mut entry, &mut file).unwrap();
    file
}

/// The JSON that `etcdctl` printed. It omits fields that are 0 or empty.
#[derive(Deserialize)]
struct RangeOutput {
    header: Header,
    #[serde(default)]
    kvs: Vec<Kv>,
}

#[derive(Deserialize)]
struct Header {
    revision: u64,
}

#[derive(Deserialize)]
struct Kv {
    key: String,
    create_revision: u64,
    mod_revision: u64,
    version: u64,
    #[serde(default)]
    value: String,
    #[serde(default)]
    lease: i64,
}

impl From<Kv> for KeyValue {
    fn from(kv: Kv) -> Self {
        let bytes = |text| BASE64_STANDARD.decode(text).unwrap().into();
        Self {
            key: bytes(kv.key),
            value: bytes(kv.value),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: Some(kv.lease).filter(|id| *id != 0),
        }
    }
}

#[derive(Deserialize)]
struct LeaseOutput {
    id: i64,
    #[serde(rename = "granted-ttl")]
    granted_ttl: u64,
}

#[derive(Deserialize)]
struct WatchOutput {
    #[serde(rename = "CompactRevision")]
    compact_revision: u64,
}

/// Compares a store from an archive with etcd's recorded responses. `file` is `snapshot` or `db`.
fn check(release: &str, store: &str, file: &str) {
    let answer = |name: &str| stored(release, &format!("{store}/{name}"));
    let snapshot = Snapshot::read(Cursor::new(answer(file))).unwrap();
    assert_eq!(snapshot.has_sum, file == "snapshot");

    let RangeOutput { header, kvs } = serde_json::from_slice(&answer("keys")).unwrap();
    assert_eq!(snapshot.revision, header.revision);
    let expected: Vec<KeyValue> = kvs.into_iter().map(KeyValue::from).collect();
    assert_eq!(snapshot.keys.len(), expected.len());
    let keys: Vec<KeyValue> = snapshot.keys.map(Result::unwrap).collect();
    assert!(keys == expected, "{keys:?}\nare not\n{expected:?}");

    let watched = serde_json::Deserializer::from_slice(&answer("compacted"))
        .into_iter::<WatchOutput>()
        .next();
    let compacted = watched.map_or(0, |answer| answer.unwrap().compact_revision);
    assert_eq!(snapshot.compacted, compacted);

    let leases = answer("leases");
    let leases = serde_json::Deserializer::from_slice(&leases).into_iter::<LeaseOutput>();
    let mut expected: Vec<_> = leases
        .map(|lease| lease.unwrap())
        .map(|lease| (lease.id, Duration::from_secs(lease.granted_ttl)))
        .collect();
    expected.sort();
    let leases: Vec<_> = snapshot
        .leases
        .iter()
        .map(|lease| (lease.id, lease.ttl))
        .collect();
    assert_eq!(leases, expected);
}

#[test]
fn snapshots_are_read_as_etcd_answered() {
    for release in ["3.4.23", "3.6.7"] {
        for store in ["saved", "new", "emptied"] {
            check(release, store, "snapshot");
        }
    }
}

#[test]
fn a_members_own_file_is_read_without_a_sum() {
    for release in ["3.4.23", "3.6.7"] {
        for store in ["saved", "new", "emptied"] {
            check(release, store, "db");
        }
    }
}

/// The second-newest record of this file has neither a key nor a value.
#[test]
fn revisions_that_an_etcd_jumped_over_have_no_key() {
    check("3.6.7", "bumped", "snapshot");
}

/// Reads a whole file, and returns its revision and keys.
fn read(file: &[u8]) -> Result<(u64, Vec<KeyValue>), Error> {
    let snapshot = Snapshot::read(Cursor::new(file))?;
    let keys: Result<_, _> = snapshot.keys.collect();
    Ok((snapshot.revision, keys?))
}

fn error(file: &[u8]) -> String {
    read(file).unwrap_err().to_string()
}

fn database() -> Vec<u8> {
    let mut file = stored("3.6.7", "saved/snapshot");
    file.truncate(file.len() - SUM);
    file
}

fn contains(page: &[u8], text: &[u8]) -> bool {
    page.windows(text.len()).any(|part| part == text)
}

#[test]
fn other_files_are_refused() {
    assert!(error(b"").contains("no valid bbolt header"));
    assert!(error(&b"text\n".repeat(5000)).contains("no valid bbolt header"));
    let mut other = database();
    for page in other.chunks_exact_mut(PAGE) {
        // The root has all buckets by name.
        if contains(page, b"authRoles")
            && let Some(at) = page
                .windows(6)
                .position(|name| name.starts_with(b"lease") && name[5] != b'd')
        {
            page[at + 4] = b'f';
        }
    }
    assert!(error(&other).contains("no bucket `lease`"), "{}", error(&other));
}

#[test]
fn cut_files_are_refused() {
    let file = stored("3.6.7", "saved/snapshot");
    let database = file.len() - SUM;
    for bytes in [3 * PAGE, database - 1, database + 1, file.len() - 1] {
        let expected = format!("it has {bytes} bytes, expected {}", file.len());
        assert!(error(&file[..bytes]).ends_with(&expected));
    }
    // A snapshot without its checksum is indistinguishable from a member's database file.
    assert_eq!(read(&file[..database]).unwrap(), read(&file).unwrap());
}

#[test]
fn a_wrong_sum_is_refused() {
    let mut file = stored("3.6.7", "saved/snapshot");
    *file.last_mut().unwrap() ^= 1;
    assert!(matches!(read(&file), Err(Error::WrongSum)));
}

/// Overwrites an offset in every page of one kind, and returns the resulting error.
fn damaged(kind: u8, at: usize, bytes: impl Fn(u64) -> [u8; 8]) -> String {
    let mut file = database();
    for (id, page) in file.chunks_exact_mut(PAGE).enumerate() {
        if page[8] == kind {
            page[at..at + 8].copy_from_slice(&bytes(id as u64));
        }
    }
    error(&file)
}

#[test]
fn damaged_pages_are_refused() {
    let (branch, leaf) = (1, 2);
    let child = 24;
    assert!(damaged(branch, child, u64::to_le_bytes).contains("leads to more pages than there are"));
    assert!(damaged(branch, child, |_| (1_u64 << 60).to_le_bytes()).contains("is beyond the end"));
    assert!(damaged(branch, child, |_| 0_u64.to_le_bytes()).contains("neither a branch nor a leaf"));
    assert!(damaged(leaf, 0, |id| (id + 1).to_le_bytes()).contains("the wrong page ID"));
    // Kind, count and overflow.
    assert!(damaged(leaf, 8, |_| [2, 0, 1, 0, 255, 255, 255, 255]).contains("extends beyond the end"));
    assert!(damaged(leaf, 8, |_| [2, 0, 255, 255, 0, 0, 0, 0]).contains("more elements than bytes"));
    // Position and size of the first key.
    assert!(damaged(leaf, 20, |_| [255; 8]).contains("invalid position"));
    assert!(damaged(leaf, 20, |_| [0; 8]).contains("invalid position"));
}

/// Changes the transaction ID and the root of a meta page, and fixes its checksum.
fn set_meta(file: &mut [u8], page: usize, transaction: u64, root: u64) {
    let meta = &mut file[page * PAGE + 16..][..64];
    meta[48..56].copy_from_slice(&transaction.to_le_bytes());
    meta[16..24].copy_from_slice(&root.to_le_bytes());
    let sum = meta[..56].iter().fold(0xCBF2_9CE4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3)
    });
    meta[56..].copy_from_slice(&sum.to_le_bytes());
}

#[test]
fn the_newer_valid_meta_page_counts() {
    let file = database();
    let whole = read(&file).unwrap();
    for (page, other) in [(0, 1), (1, 0)] {
        let mut damaged = file.clone();
        set_meta(&mut damaged, page, 1, 1 << 60);
        assert_eq!(read(&damaged).unwrap(), whole, "page {page} is older");
        set_meta(&mut damaged, page, 1 << 60, 1 << 60);
        assert!(
            error(&damaged).contains("is beyond the end"),
            "page {page} is newer"
        );
        damaged[page * PAGE + 20] ^= 1;
        assert_eq!(read(&damaged).unwrap(), whole, "page {page} is torn");
        damaged[other * PAGE + 20] ^= 1;
        assert!(matches!(read(&damaged), Err(Error::NotBolt)));
    }
}

/// An offset in a file, biased towards the start of a page, where its header and elements are.
fn place(bytes: usize) -> impl Strategy<Value = usize> {
    let pages = (0..bytes / PAGE, 0..64_usize).prop_map(|(page, at)| page * PAGE + at);
    prop_oneof![pages, 0..bytes]
}

fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    }
}

#[test]
fn any_damage_to_a_snapshot_is_noticed() {
    let file = stored("3.6.7", "saved/snapshot");
    let whole = read(&file).unwrap();
    let damage = (place(file.len()), 1..=255_u8, prop::option::of(0..file.len()));
    proptest!(seeded(64), |((at, change, cut) in damage)| {
        let mut file = file.clone();
        file[at] ^= change;
        file.truncate(cut.unwrap_or(file.len()));
        if let Ok(read) = read(&file) {
            prop_assert_eq!(&read, &whole);
        }
    });
}

/// Without a checksum, corrupt values go unnoticed. Reading must still terminate, and return no more data than the file
/// has.
#[test]
fn damage_without_a_sum_neither_stops_nor_multiplies() {
    let file = database();
    let damage = prop::collection::vec((place(file.len()), any::<u8>()), 1..4);
    let read_all = Cell::new(0);
    proptest!(seeded(200), |(damage in damage)| {
        let mut file = file.clone();
        for (at, byte) in damage {
            file[at] = byte;
        }
        if let Ok((_, keys)) = read(&file) {
            read_all.set(read_all.get() + 1);
            let bytes: usize = keys.iter().map(|key| key.key.len() + key.value.len()).sum();
            prop_assert!(bytes < file.len());
        }
    });
    let read_all = read_all.get();
    assert!(
        (20..180).contains(&read_all),
        "{read_all} of 200 damaged files were read: are the others all alike?"
    );
}
