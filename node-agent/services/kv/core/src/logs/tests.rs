//! The rule: no line is returned twice or in place of another, and each line of a copy with a position is returned once.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use replication::{LogTime, State as _};

use super::*;
use crate::{Change, PlacedCopy};

fn store() -> KvState {
    let mut state = KvState::default();
    apply(&mut state, Change::BeginFormat19);
    state
}

fn apply(state: &mut KvState, change: Change) -> Outcome {
    state.apply_change(LogTime::default(), crate::Owner::NONE, change)
}

fn offer(state: &mut KvState, copy: &PlacedCopy<'_>) -> Outcome {
    let (server, coverage) = ("server".into(), Box::new(copy.coverage.clone()));
    apply(state, Change::ExtractAt { server, coverage })
}

/// The new lines of a copy, and whether there is a gap before it.
fn claim(state: &mut KvState, copy: &PlacedCopy<'_>) -> (String, bool) {
    match offer(state, copy) {
        Outcome::Claimed { new, gap } => (
            str::from_utf8(copy.select(&new).as_ref()).unwrap().to_owned(),
            gap,
        ),
        other => panic!("{other:?}"),
    }
}

fn by_content(state: &mut KvState, lines: &[String]) -> Outcome {
    let (server, digests) = (
        "server".into(),
        lines::digests(lines.concat().as_bytes()).unwrap(),
    );
    apply(state, Change::Extract { server, digests })
}

/// A log with many equal lines and timestamps, and lines without a timestamp. Each line comes with its second.
fn log() -> impl Strategy<Value = Vec<(u32, String)>> {
    prop::collection::vec((0..3_u8, 0..3_u8), 1..60).prop_map(|lines| {
        let mut second = 0;
        let line = |(number, (kind, word)): (usize, (u8, u8))| {
            second += u32::from(kind == 0);
            match kind == 1 && number > 0 {
                true => (second, format!("  at {word}\n")),
                false => (
                    second,
                    format!("2027-01-05T10:{:02}:{:02}Z {word}\n", second / 60, second % 60),
                ),
            }
        };
        lines.into_iter().enumerate().map(line).collect()
    })
}

/// The part of `len` lines that two numbers choose.
fn window(len: usize, (one, other): (usize, usize)) -> std::ops::Range<usize> {
    let (one, other) = (one % (len + 1), other % (len + 1));
    one.min(other)..one.max(other)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// The copies stand for several collectors, since each may be late. Each ends within a line, as while the server writes.
    #[test]
    fn late_truncated_and_rotated_copies_of_files_return_each_line_once(
        files in prop::collection::vec(log(), 1..4),
        copies in prop::collection::vec((0..4_usize, any::<(usize, usize)>(), any::<bool>()), 0..30),
    ) {
        let (mut state, mut returned) = (store(), BTreeSet::new());
        let whole = (0..files.len()).map(|file| (file, (0, files[file].len()), false));
        for (file, ends, restarts) in copies.into_iter().chain(whole) {
            let file = file % files.len();
            let (lines, part) = (&files[file], window(files[file].len(), ends));
            let offset = lines[..part.start].iter().map(|(_, line)| line.len() as u64).sum();
            let text = part.clone().map(|number| &*lines[number].1).chain(["2027"]).collect::<String>();
            let new = part.filter(|number| returned.insert((file, *number)));
            let expected: String = new.map(|number| &*lines[number].1).collect();
            let copy = PlacedCopy::in_file(text.as_bytes(), &format!("file {file}"), offset).unwrap();
            prop_assert_eq!(claim(&mut state, &copy).0, expected);
            if restarts {
                state = KvState::restore(&state.snapshot()).unwrap();
            }
        }
    }

    /// A rotation is a truncation to these copies.
    #[test]
    fn late_and_truncated_copies_with_timestamps_return_each_line_once(
        lines in log(),
        copies in prop::collection::vec((any::<(usize, usize)>(), any::<bool>()), 0..30),
    ) {
        let (mut state, mut returned) = (store(), BTreeSet::new());
        for (ends, knows_offset) in copies.into_iter().chain([((0, lines.len()), true)]) {
            let part = window(lines.len(), ends);
            let Some(first) = part.clone().find(|number| !lines[*number].1.starts_with(' ')) else { continue };
            let earlier = lines[..first].iter().filter(|(second, _)| *second == lines[first].0).count();
            let offset = (knows_offset && first == part.start).then_some(earlier as u64);
            let text: String = part.clone().map(|number| &*lines[number].1).collect();
            let placed = part.filter(|number| offset.is_some() || lines[*number].0 > lines[first].0);
            let expected: String = placed.filter(|number| returned.insert(*number)).map(|number| &*lines[number].1).collect();
            prop_assert_eq!(claim(&mut state, &PlacedCopy::by_timestamps(text.as_bytes(), offset).unwrap()).0, expected);
        }
        prop_assert_eq!(returned.len(), lines.len());
    }

    /// The log has unique lines, a few blocks that recur as stack traces do, and long runs of one line.
    #[test]
    fn copies_without_a_position_continue_the_log_or_return_nothing(
        blocks in prop::collection::vec(0..40_usize, 40..120),
        copies in prop::collection::vec((0..400_usize, 0..700_usize), 1..20),
    ) {
        let block = |(number, kind): (usize, usize)| match kind {
            0 => vec!["again\n".to_owned(); 300],
            1..8 => Vec::from_iter((0..100).map(|line| format!("request {number}.{line}\n"))),
            _ => Vec::from_iter((0..10).map(|line| format!("block {} line {line}\n", kind % 4))),
        };
        let lines = Vec::from_iter(["begin\n".to_owned()].into_iter().chain(blocks.into_iter().enumerate().flat_map(block)));
        let (mut state, mut next) = (store(), 300);
        by_content(&mut state, &lines[..next]);
        for (overlap, length) in copies {
            let start = (next + 50).saturating_sub(overlap).min(lines.len());
            let end = (start + length).min(lines.len());
            if let Outcome::Extracted { start: old, .. } = by_content(&mut state, &lines[start..end])
                && let first_new = start + usize::try_from(old).unwrap()
                && first_new < end
            {
                prop_assert_eq!(first_new, next);
                next = end;
            }
        }
        let total = lines.len() as u64;
        prop_assert_eq!(by_content(&mut state, &lines), extracted(next, false, total));
    }
}

#[test]
fn copy_without_a_position_needs_the_last_lines_or_is_refused_with_the_reason() {
    let (mut state, lines) = (
        store(),
        Vec::from_iter((0..1600).map(|number| format!("{number}\n"))),
    );
    assert_eq!(by_content(&mut state, &lines[..1000]), extracted(0, false, 1000));
    assert_eq!(
        by_content(&mut state, &lines[500..1500]),
        extracted(500, false, 1500)
    );
    for late_or_short in [&lines[200..1200], &lines[1400..], &["rotated\n".to_owned()]] {
        assert_eq!(
            by_content(&mut state, late_or_short),
            Outcome::Unplaced(Unplaced::NoOverlap)
        );
    }
    let twice = [&lines[1000..1500], &lines[1000..]].concat();
    assert_eq!(
        by_content(&mut state, &twice),
        Outcome::Unplaced(Unplaced::Ambiguous)
    );
    assert_eq!(by_content(&mut state, &lines[600..]), extracted(900, false, 1600));
}

#[test]
fn truncated_copy_is_refused_if_the_last_lines_are_mostly_equal() {
    let line = |number| match number {
        1..310 => "again\n".to_owned(),
        _ => format!("{number}\n"),
    };
    let (mut state, lines) = (store(), Vec::from_iter((0..320).map(line)));
    by_content(&mut state, &lines[..300]);
    let outcome = by_content(&mut state, &lines[310 - TAIL_LINES_MAX..]);
    assert_eq!(outcome, Outcome::Unplaced(Unplaced::Ambiguous));
}

#[test]
fn server_keeps_its_kind_of_position() {
    let in_file = PlacedCopy::in_file(b"a\n", "file", 0).unwrap();
    let timed = PlacedCopy::by_timestamps(b"2027-01-05T10:00:00+01:00 a\n", Some(0)).unwrap();
    let post = |state: &mut KvState, kind| match kind {
        0 => by_content(state, &["a\n".to_owned()]),
        1 => offer(state, &in_file),
        _ => offer(state, &timed),
    };
    for (first, second) in (0..3).flat_map(|first| (0..3).map(move |second| (first, second))) {
        let mut state = store();
        post(&mut state, first);
        assert_eq!(
            post(&mut state, second) == Outcome::Unplaced(Unplaced::OtherKind),
            first != second
        );
    }
}

#[test]
fn gap_is_reported_and_only_the_oldest_of_too_many_is_closed() {
    let mut state = store();
    let mut at = |line: u64| {
        claim(
            &mut state,
            &PlacedCopy::in_file(b"a\n", "file", 2 * line).unwrap(),
        )
    };
    let new = |gap| ("a\n".to_owned(), gap);
    assert_eq!([at(0), at(1)], [new(false), new(false)]);
    (1..=256).for_each(|number| assert_eq!(at(1 + 2 * number), new(true)));
    assert_eq!([at(2), at(4)], [(String::new(), false), new(false)]);
}

#[test]
fn copy_with_missing_or_falling_timestamps_is_refused_and_a_byte_order_mark_is_not() {
    let refusal = |text: &str, offset| {
        PlacedCopy::by_timestamps(text.as_bytes(), offset)
            .err()
            .map(|refusal| refusal.sentence)
    };
    let (early, late) = ("2027-01-05T10:00:00Z a\r\n", "2027-01-05T10:00:01.5+0000 b\n");
    assert!(
        refusal("Jan  5 10:00:00 a\n", None)
            .unwrap()
            .contains("no line begins")
    );
    assert!(
        refusal(&format!("a\n{late}"), Some(0))
            .unwrap()
            .contains("first line")
    );
    assert!(
        refusal(&format!("{late}{early}"), None)
            .unwrap()
            .contains("line 2")
    );
    assert_eq!(refusal(&format!("\u{feff}{early}{late}"), Some(0)), None);
}

#[test]
fn positions_keep_their_bytes() {
    let (mut state, copy) = (
        store(),
        PlacedCopy::by_timestamps(b"1970-01-01T00:00:00Z\n", Some(5)).unwrap(),
    );
    let (server, coverage) = ("s".into(), Box::new(copy.coverage));
    let change = Change::ExtractAt { server, coverage };
    assert_eq!(
        postcard::to_allocvec(&change).unwrap(),
        b"\x23\x01s\0\0\x05\0\x06\0"
    );
    let outcome = apply(&mut state, change);
    assert_eq!(
        postcard::to_allocvec(&outcome).unwrap(),
        b"\x10\x01\0\x05\0\x06\x01"
    );
    let section = b"\x12\x01\x01s\x01\0\x01\0\x05\0\x06";
    assert!(
        state
            .snapshot()
            .windows(section.len())
            .any(|bytes| bytes == section)
    );
}
