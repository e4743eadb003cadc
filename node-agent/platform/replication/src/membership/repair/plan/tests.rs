use wal::{Outline, Run, Salvage, Wal};

use super::*;
use crate::storage::types::MemberNode;

/// A disk from one character for each entry: the digit of its term, `x` for a damaged entry, or `?` for damage that may
/// hide anything. A final `~` marks a log that was not synced, and `-` stands for a member that does not respond.
fn inventory(id: NodeId, text: &str) -> Inventory {
    let at = |(index, term): (u64, char)| {
        Some(Position {
            term: term.to_digit(10)?.into(),
            node: 1,
            index,
        })
    };
    let entries = Vec::from_iter((0..).zip(text.chars()));
    let runs = |entries: &[(u64, char)]| Run::join(entries.iter().copied().filter_map(at));
    let is_known = text.ends_with(char::is_numeric);
    let log = Outline {
        intact: runs(&entries),
        stretches: entries.split(|(_, entry)| *entry == '?').map(runs).collect(),
        last: entries.iter().copied().filter_map(at).max(),
        is_end_known: is_known,
        is_term_known: is_known,
        ..Outline::default()
    };
    Inventory {
        name: id.to_string(),
        node: Some(id),
        log,
        is_unsynced: text.ends_with('~'),
        ..Inventory::default()
    }
}

fn survey(disks: &[&str]) -> Survey {
    let ids = || 1..=disks.len() as u64;
    let node = |id: NodeId| {
        (
            id,
            MemberNode {
                name: id.to_string(),
                ..MemberNode::default()
            },
        )
    };
    let responding = ids().zip(disks).filter(|(_, text)| **text != "-");
    Survey {
        inventories: responding.map(|(id, text)| inventory(id, text)).collect(),
        roster: Roster {
            at: None,
            voters: vec![ids().collect()],
            nodes: ids().map(node).collect(),
        },
        ..Survey::default()
    }
}

fn terms(log: &Assembly) -> String {
    let runs = log.pieces.iter().map(|(_, run)| run);
    runs.flat_map(|run| (run.first..=run.last.index).map(|_| run.last.term.to_string()))
        .collect()
}

#[test]
fn first_member_resumes_only_with_a_log_that_keeps_its_promises() {
    let cases: [(&[&str], &str); 13] = [
        (&["1x11", "11x1", "-"], "resume 1111"),
        (&["1xx4", "x2x4", "xx34"], "resume 1234"),
        (&["1?33", "1233", "-"], "resume 1233"),
        // The second member's entry of term 2 was overwritten in the first one's log, or may have been.
        (&["1x33", "12", "-"], "no response from 3; loses log entry 1"),
        (&["1x33", "12", "1133"], "resume 1133"),
        (&["11?", "112", "1111"], "resume 112"),
        (&["11?", "111"], "resume 111"),
        (
            &["11?", "111", "111", "111", "-"],
            "no response from 5; loses nothing",
        ),
        (
            &["11?", "1?", "111"],
            "lost the end of its log; loses any writes after log entry 2",
        ),
        (
            &["1xx1"],
            "no intact copy on any member; loses log entries 1 to 2",
        ),
        (&["1~", "111~", "11~"], "merge 111"),
        (
            &["1~", "111~", "-"],
            "no response from 3; loses any writes after log entry 2",
        ),
        (
            &["1~", "?", "11"],
            "lost the end of its log; loses any writes after log entry 1",
        ),
    ];
    for (disks, expected) in cases {
        let survey = survey(disks);
        let found = match survey.decide() {
            Decision::Resume { log, term } => {
                assert!(term > survey.term());
                format!("resume {}", terms(&log))
            }
            Decision::Merge(log) => format!("merge {}", terms(&log)),
            Decision::Wait(why) => format!("{why}; loses {}", survey.loss()),
            Decision::Rejoin => unreachable!(),
        };
        assert!(found.ends_with(expected), "{disks:?}: {found}");
    }
}

#[test]
fn member_with_a_leader_rejoins_only_if_it_cannot_repair_in_place() {
    let decide = |own, change: fn(&mut Survey)| {
        let mut survey = survey(&[own, "111", "111"]);
        survey.inventories[1].has_leader = true;
        change(&mut survey);
        survey.decide()
    };
    assert!(matches!(decide("1x1", |_| {}), Decision::Resume { .. }));
    assert_eq!(decide("11?", |_| {}), Decision::Rejoin);
    assert_eq!(
        decide("1x1", |survey| drop(survey.roster.nodes.remove(0))),
        Decision::Rejoin
    );
    assert_eq!(
        decide("1x1", |survey| survey.failed_repairs = FAILED_REPAIRS_MAX),
        Decision::Rejoin
    );
}

#[test]
fn only_the_first_unsynced_voter_creates_the_new_group() {
    let mut survey = survey(&["1~", "111~", "11~"]);
    survey.inventories.swap(0, 1);
    assert!(matches!(survey.decide(), Decision::Wait(_)));
}

#[test]
fn end_that_contradicts_a_committed_entry_is_not_rebuilt() {
    let mut survey = survey(&["x3", "122", "-"]);
    survey.inventories[1].log.committed = vec![Position {
        term: 2,
        node: 1,
        index: 2,
    }];
    assert!(matches!(survey.decide(), Decision::Wait(_)));
}

/// Writes and commits `entries`, and then flips a bit in those that `damage` selects.
fn damaged_log(entries: &[wal::Entry], damage: usize) -> Salvage {
    let directory = tempfile::tempdir().unwrap();
    let options = wal::Options {
        segment_bytes: 8 << 10,
        ..wal::Options::default()
    };
    let (log, _) = Wal::open(directory.path(), options.clone()).unwrap();
    log.append(entries.to_vec(), Box::new(drop)).unwrap();
    log.save_committed(entries.last().map(|last| last.position));
    drop(log);
    let path = directory.path().join("0000000000000001.wal");
    let mut bytes = std::fs::read(&path).unwrap();
    for (_, entry) in entries
        .iter()
        .enumerate()
        .filter(|(nth, _)| damage >> nth & 1 == 1)
    {
        let at = bytes
            .windows(entry.payload.len())
            .position(|found| found == entry.payload);
        bytes[at.unwrap()] ^= 1;
    }
    std::fs::write(path, bytes).unwrap();
    Salvage::read(directory.path(), &options, &mut |_, _| {}).unwrap()
}

/// The experiment of the paper's section 5.1: each of twelve copies of four entries is damaged or not.
#[test]
fn all_2401_of_4096_cases_with_an_intact_copy_of_each_entry_recover() {
    for terms in [[1, 1, 1, 1, 1], [1, 2, 3, 4, 5]] {
        let entry = |(index, term)| wal::Entry {
            position: Position { term, node: 1, index },
            payload: format!("entry {index}").into(),
        };
        let entries = Vec::from_iter((0..).zip(terms).map(entry));
        // Entry 0, which bootstraps the group, stays intact.
        let logs = Vec::from_iter((0..16).map(|damage| damaged_log(&entries, damage << 1)));
        let recovers = |case: &usize| {
            let (damage, mut survey) = ([case & 15, case >> 4 & 15, case >> 8], survey(&["", "", ""]));
            for (inventory, damage) in survey.inventories.iter_mut().zip(damage) {
                inventory.log = logs[damage].outline().clone();
            }
            let Decision::Resume { log, .. } = survey.decide() else {
                assert_ne!(damage[0] & damage[1] & damage[2], 0, "{damage:?}");
                return false;
            };
            let read =
                |(source, run): &(usize, Run)| logs[damage[*source]].entries(*run, usize::MAX).unwrap();
            assert_eq!(
                Vec::from_iter(log.pieces.iter().flat_map(read)),
                entries,
                "{damage:?}"
            );
            true
        };
        assert_eq!((0..4096).filter(recovers).count(), 2401);
    }
}
