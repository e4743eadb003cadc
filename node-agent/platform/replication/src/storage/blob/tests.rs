//! The rule: wherever a blob is moved, it reads as its original bytes or not at all, and memory holds only the cache.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use futures::StreamExt as _;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use wal::Wal;

use super::cell::CACHED_BYTES_MAX;
use super::pieces::PIECE_BYTES;
use super::recent::RecentBlobs;
use super::scope::Counted;
use super::spill::Spill;
use super::*;

/// A state with its files, and the bytes that it must have.
struct Store {
    directory: tempfile::TempDir,
    wal: Wal,
    recent: RecentBlobs,
    state: BTreeMap<u8, Blob>,
    model: BTreeMap<u8, Vec<u8>>,
}

impl Store {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = wal::Options {
            segment_bytes: 64 << 10,
            durability: wal::Durability::Relaxed,
            ..wal::Options::default()
        };
        Self {
            wal: Wal::open(&directory.path().join("log"), options).unwrap().0,
            directory,
            recent: RecentBlobs::default(),
            state: BTreeMap::new(),
            model: BTreeMap::new(),
        }
    }

    /// Logs and applies a command that stores every other one of these values, last first.
    fn put(&mut self, values: &[(u8, Bytes)]) {
        let payload = Bytes::from(postcard::to_allocvec(values).unwrap());
        let index = self.wal.last().map_or(1, |last| last.index + 1);
        let entry = wal::Entry {
            position: wal::Position {
                term: 1,
                node: 1,
                index,
            },
            payload: payload.clone(),
        };
        self.wal.append(vec![entry], Box::new(drop)).unwrap();
        let ((), created) = scope::changing(|| {
            let command: Vec<(u8, Bytes)> = scope::decode_command(&payload).unwrap();
            for (key, value) in command.into_iter().rev().step_by(2) {
                self.state.insert(key, Blob::from(&value[..]));
                self.model.insert(key, value.to_vec());
            }
        });
        self.recent.add(index, &payload, created);
        self.recent.evict(|index| self.wal.locate(index));
    }

    /// Writes a snapshot, and purges the log.
    fn compact(&self) -> Arc<std::fs::File> {
        let file = Arc::new(tempfile::tempfile_in(self.directory.path()).unwrap());
        let (_, written) = scope::writing(|| postcard::to_io(&self.state, Counted(&*file)).unwrap());
        written.move_to(&file);
        if let Some(last) = self.wal.last() {
            self.wal.purge(last, Box::new(drop)).unwrap();
        }
        file
    }

    fn restart(&mut self) {
        let file = self.compact();
        let mut bytes = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
        file.read_exact_at(&mut bytes, 0).unwrap();
        self.state = scope::reading((file, 0), &bytes[..], |from| {
            postcard::from_io((from, &mut vec![0; 1 << 20])).unwrap().0
        });
    }

    fn cached_bytes(&self) -> usize {
        let large = self.state.values().filter(|blob| blob.len() > SMALL_BYTES_MAX);
        large.filter(|blob| !blob.is_on_disk()).map(Blob::len).sum()
    }
}

fn value(random: &mut StdRng) -> Bytes {
    // Few lengths and contents, so that a command often has equal values.
    let mut bytes = vec![7; [0, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 3000][random.random_range(0..4)]];
    if random.random() {
        random.fill_bytes(&mut bytes);
    }
    bytes.into()
}

#[test]
fn blobs_keep_their_bytes_through_evictions_snapshots_and_restarts() {
    let (mut store, mut random) = (Store::new(), StdRng::seed_from_u64(1));
    // Responses that are sent long after their keys were overwritten, and their log was purged and reused.
    let mut held = Vec::new();
    for step in 0..1500 {
        match random.random_range(0..100) {
            0 => store.restart(),
            1 | 2 => drop(store.compact()),
            _ => {
                let count = random.random_range(1..8);
                store.put(&Vec::from_iter(
                    (0..count).map(|_| (random.random(), value(&mut random))),
                ));
            }
        }
        if step % 50 == 0 {
            store.wal.flush().unwrap();
            store.put(&[]);
            assert!(store.cached_bytes() <= 2 * CACHED_BYTES_MAX, "step {step}");
        }
        if step % 400 == 30 {
            held.push((store.state.clone(), store.model.clone()));
        }
    }
    held.push((store.state, store.model));
    for (state, model) in held {
        assert!(state.keys().eq(model.keys()));
        for (key, blob) in state {
            assert!(*blob.read_checked().unwrap() == *model[&key] && blob == Blob::from(&model[&key][..]));
        }
    }
}

#[test]
fn blobs_of_a_snapshot_stay_in_memory_only_if_all_of_them_fit() {
    let mut store = Store::new();
    for (key, cached) in [(1, CACHED_BYTES_MAX / 2), (2, CACHED_BYTES_MAX), (3, 0)] {
        store.put(&[(key, vec![key; CACHED_BYTES_MAX / 2].into())]);
        store.compact();
        assert_eq!(store.cached_bytes(), cached);
        store.restart();
        assert_eq!(store.cached_bytes(), cached);
    }
}

#[test]
fn flipped_byte_of_a_blob_fails_its_read() {
    let mut store = Store::new();
    store.put(&[(1, vec![1; 2 * CACHED_BYTES_MAX].into())]);
    let (file, blob) = (store.compact(), &store.state[&1]);
    assert!(blob.is_on_disk() && blob.read_checked().is_ok());
    file.write_all_at(&[0], 100).unwrap();
    assert!(blob.try_read().is_none());
    assert_eq!(
        blob.read_checked().unwrap_err().kind(),
        io::ErrorKind::InvalidData
    );
}

#[tokio::test]
async fn pieces_of_a_blob_are_its_bytes_and_a_flipped_byte_withholds_the_last() {
    let (mut store, mut bytes) = (Store::new(), vec![0; 2 * PIECE_BYTES + 1]);
    StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    store.put(&[(1, bytes.clone().into())]);
    let (file, blob) = (store.compact(), &store.state[&1]);
    file.sync_all().unwrap();
    // The first read waits for the disk, and the second finds the page cache.
    rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    for blob in [blob, blob, &Blob::from(&bytes[..])] {
        let pieces: Vec<_> = blob.clone().pieces().collect().await;
        assert!(pieces.len() == 3 && pieces.concat() == bytes);
    }
    let mut byte = [0];
    file.read_exact_at(&mut byte, 100).unwrap();
    file.write_all_at(&[!byte[0]], 100).unwrap();
    let pieces: Vec<_> = blob.clone().pieces_checked().collect().await;
    assert!(matches!(pieces[..], [Ok(_), Ok(_), Err(_)]));
}

#[tokio::test]
async fn spilled_blobs_leave_the_memory_and_are_loaded_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut spill = Spill::beside(&directory.path().join("backup"));
    let value = |byte| vec![byte; INLINE_BYTES_MAX / 3];
    let mut blobs = Vec::from_iter((0..9).map(|byte| spill.take(|| Blob::new(value(byte)))));
    assert!(blobs.iter().all(Blob::is_on_disk));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    Blob::load_all(&mut blobs).await;
    assert!(
        (0..)
            .zip(blobs)
            .all(|(byte, blob)| !blob.is_on_disk() && *blob.read() == value(byte))
    );
}

#[test]
fn blob_stays_in_memory_if_the_spill_cannot_be_written() {
    let mut spill = Spill::beside("/nonexistent/backup".as_ref());
    let blob = spill.take(|| Blob::new(vec![1; 2 * CACHED_BYTES_MAX]));
    assert!(!blob.is_on_disk() && blob.read().len() == 2 * CACHED_BYTES_MAX);
}
