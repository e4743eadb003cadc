//! What can be read from a damaged log, and how an open log gets rid of a damaged segment.

use std::sync::Arc;

use super::damage::{closed_log, flipped};
use super::{Content, append, at, done, entry, ignore, small, vote, wait_until};
use crate::disk::Disk as _;
use crate::segment::used_name;
use crate::sim::{Image, SimDisk};
use crate::{OpenError, Options, Run, Salvage, Wal, recovery};

/// Checks that the salvage of a damaged [`closed_log`] claims nothing wrong. Returns how many entries are lost, and
/// whether the end is known.
fn check(image: &Image, whole: &Content) -> (usize, bool) {
    let options = Options {
        must_reach: Some(3),
        ..small()
    };
    let salvage = Salvage::read_on(&SimDisk::new(image), &options, &mut |_, _| {}).unwrap();
    let outline = salvage.outline();
    assert!(
        !outline.is_end_known || outline.last == whole.last(),
        "{outline:?}"
    );
    assert!(!outline.is_term_known || outline.term == 1, "{outline:?}");
    let lost = whole.entries.iter().filter(|entry| {
        let read = salvage.entries(Run::of(entry.position), 0);
        assert_eq!(
            read.is_ok(),
            outline.intact.iter().any(|run| run.contains(entry.position))
        );
        read.map(|read| assert_eq!(read[0], **entry)).is_err()
    });
    (lost.count(), outline.is_end_known)
}

fn content(image: &Image) -> Content {
    Content::found(&recovery::recover(&SimDisk::new(image), &small()).unwrap())
}

#[test]
fn flipped_bit_costs_at_most_one_entry() {
    let (image, close_at) = closed_log();
    let whole = content(&image);
    let last_entry = close_at - crate::record::entry_bytes(300)..close_at;
    for sequence in 1..=3 {
        for byte in (0..32).chain((4096..8192).step_by(3)) {
            let (lost, is_end_known) = check(
                &flipped(&image, &used_name(sequence), byte, byte as u32 % 8),
                &whole,
            );
            assert!(lost <= 1, "segment {sequence}, byte {byte}");
            assert_eq!(
                is_end_known,
                !(sequence == 2 && last_entry.contains(&byte)),
                "{sequence}, {byte}"
            );
        }
    }
}

#[test]
fn truncated_segment_opens_whole_or_is_reported() {
    let (image, _) = closed_log();
    let whole = content(&image);
    for sequence in 1..=3 {
        for length in [0, 100].into_iter().chain((4096..8192).step_by(8)) {
            let mut image = image.clone();
            image.get_mut(&used_name(sequence)).unwrap().truncate(length);
            check(&image, &whole);
            match recovery::recover(&SimDisk::new(&image), &small()) {
                Ok(found) => assert_eq!(Content::found(&found), whole, "{sequence}, {length}"),
                Err(error) => assert!(matches!(error, OpenError::Corrupt { .. }), "{error}"),
            }
        }
    }
}

#[test]
fn log_with_a_zeroed_end_or_without_segments_is_reported() {
    let (mut image, _) = closed_log();
    image.get_mut(&used_name(2)).unwrap()[4096..].fill(0);
    let options = Options {
        must_exist: true,
        must_reach: Some(4),
        ..small()
    };
    for image in [image, Image::new()] {
        let disk = SimDisk::new(&image);
        assert!(matches!(
            recovery::recover(&disk, &options),
            Err(OpenError::Corrupt { .. })
        ));
        assert!(
            !Salvage::read_on(&disk, &options, &mut |_, _| {})
                .unwrap()
                .outline()
                .is_end_known
        );
    }
}

#[test]
fn open_log_finds_a_damaged_segment_and_leaves_it_behind() {
    // The current segment's first batch, and the header of the prepared segment.
    for (sequence, byte) in [(1, 4100), (2, 20)] {
        let disk = SimDisk::default();
        let (wal, _) = Wal::open_on(Arc::new(disk.clone()), small()).unwrap();
        wal.save_vote(vote(1), ignore()).unwrap();
        append(&wal, vec![entry(1, 0, 100)]).unwrap();
        wait_until("the prepared segment", || wal.segments() == [1, 2]);
        wal.verify(sequence).unwrap();
        disk.open(&used_name(sequence))
            .unwrap()
            .write_at(b"damage", byte)
            .unwrap();
        wal.verify(sequence).unwrap_err();
        let (done, left) = done();
        wal.leave(sequence, done);
        left.recv().unwrap().unwrap();
        wal.purge(at(1, 0), ignore()).unwrap();
        append(&wal, vec![entry(1, 1, 100)]).unwrap();
        wait_until("the removal", || !disk.image().contains_key(&used_name(sequence)));
        assert_eq!(content(&disk.image()), Content::of(&wal));
    }
}
