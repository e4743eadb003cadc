//! The rules of a restore on machines, in an exhaustive search over three seeds. An administrator runs `restore --into` and
//! empties disks in any order, and any response to a survey may be lost.
//!
//! - A group is restored only by the one holder of a backup, and only when all other seeds are empty.
//! - No empty group takes the place of a backup, and its holder joins no other group.
//! - One holder beside empty seeds always gets its restore.

use std::collections::BTreeSet;

use super::tests::{member, seed_survey};
use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disk {
    Empty,
    Backup,
    /// In the group that was bootstrapped empty.
    New,
    Restored,
}

type Disks = [Disk; 3];

fn introduction(disks: Disks, number: usize) -> Introduction {
    let group = match disks[number] {
        Disk::Empty | Disk::Backup => String::new(),
        group => Uuid::from_u128(group as u128).to_string(),
    };
    Introduction {
        has_backup: disks[number] == Disk::Backup,
        ..member(number + 1, &group)
    }
}

/// The disks after the step of the seed `number`, which reaches the seeds whose bits are set in `reached`.
fn after_step(mut disks: Disks, number: usize, reached: usize) -> Disks {
    let response = |other: usize| {
        (reached >> other & 1 == 1)
            .then(|| introduction(disks, other))
            .ok_or_else(String::new)
    };
    let survey = SeedSurvey {
        own: introduction(disks, number),
        ..seed_survey(
            number + 1,
            None,
            (0..3).filter(|other| *other != number).map(response),
        )
    };
    match next(Some(&survey), None) {
        Next::Bootstrap(_) => {
            let are_empty = (0..3).all(|other| other == number || disks[other] == Disk::Empty);
            assert!(are_empty, "seed {number} bootstraps over {disks:?}");
            disks[number] = if disks[number] == Disk::Backup {
                Disk::Restored
            } else {
                Disk::New
            };
        }
        Next::Join { group, .. } => {
            assert_eq!(
                disks[number],
                Disk::Empty,
                "seed {number} skips its restore in {disks:?}"
            );
            disks[number] = if group.as_u128() == Disk::New as u128 {
                Disk::New
            } else {
                Disk::Restored
            };
        }
        _ => {}
    }
    disks
}

#[test]
fn backup_in_one_seed_is_restored_and_never_skipped_or_replaced_by_an_empty_group() {
    let (mut seen, mut open) = (BTreeSet::new(), vec![[Disk::Empty; 3]]);
    while let Some(disks) = open.pop() {
        if !seen.insert(disks) {
            continue;
        }
        assert!(
            !(disks.contains(&Disk::New) && disks.contains(&Disk::Restored)),
            "two groups: {disks:?}"
        );
        for number in 0..3 {
            for disk in [Disk::Empty, Disk::Backup] {
                let mut prepared = disks;
                prepared[number] = disk;
                open.push(prepared);
            }
            if matches!(disks[number], Disk::Empty | Disk::Backup) {
                open.extend((0..8).map(|reached| after_step(disks, number, reached)));
            }
        }
    }
    for holder in 0..3 {
        let mut disks = [Disk::Empty; 3];
        disks[holder] = Disk::Backup;
        let order = [holder, (holder + 1) % 3, (holder + 2) % 3];
        let ended = order
            .into_iter()
            .fold(disks, |disks, number| after_step(disks, number, 7));
        assert_eq!(ended, [Disk::Restored; 3]);
    }
}
