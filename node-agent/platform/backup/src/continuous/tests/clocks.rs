//! Restores to a time, from groups whose wall clocks were set.

use super::*;

/// An archive whose entries have these wall offsets, in seconds. The log's clock starts at the second `start`.
async fn with_offsets(start: u32, offsets: [i64; 6]) -> Site {
    let mut site = Site::of("a b c d e f");
    site.base(0, start.into()).await;
    site.log
        .iter_mut()
        .for_each(|entry| entry.unix_ms += u64::from(start) * 1000);
    for (entry, offset) in site
        .log
        .iter_mut()
        .zip(offsets)
        .filter(|(_, offset)| *offset != 0)
    {
        let ArchivedChange::Command(command) = entry.change.clone() else {
            unreachable!()
        };
        entry.change = ArchivedChange::DatedCommand(entry.unix_ms, command);
        entry.unix_ms = entry.unix_ms.saturating_add_signed(offset * 1000);
    }
    site.segment(1..=3).await;
    site.segment(4..=6).await;
    site
}

#[tokio::test]
async fn clock_that_was_wrong_for_a_while_changes_no_moment() {
    for offset in [7200, -2] {
        let site = with_offsets(0, [0, 0, offset, offset, 0, 0]).await;
        for (second, keys) in (1..).zip(["a@1", "ab@2", "abc@3", "abcd@4", "abcde@5"]) {
            assert_eq!(site.at(Time(second * 1000)).await, keys, "{offset}");
        }
    }
}

#[tokio::test]
async fn clock_that_was_set_forward_dates_the_later_entries() {
    let site = with_offsets(0, [0, 0, 20, 20, 20, 20]).await;
    assert_eq!(site.at(Time(1000)).await, "a@1");
    assert_eq!(site.at(Time(24_000)).await, "abcd@4");
}

#[tokio::test]
async fn time_that_occurred_twice_is_refused_with_both_indexes() {
    let site = with_offsets(0, [0, 0, 0, -2, -2, -2]).await;
    assert_eq!(site.at(Time(1000)).await, "a@1");
    let refusal = site.at(Time(2000)).await;
    assert!(refusal.contains("at index:2 and near index:4"), "{refusal}");
}

#[tokio::test]
async fn clock_that_was_ahead_from_the_start_is_corrected_for_the_base_backup_too() {
    let site = with_offsets(7200, [0, 0, -7200, -7200, -7200, -7200]).await;
    assert_eq!(site.at(Time(1000)).await, "a@1");
    assert_eq!(site.at(Time(4000)).await, "abcd@4");
}

#[test]
fn command_with_two_times_is_archived_as_these_bytes() {
    let entry = ArchivedEntry {
        index: 1,
        unix_ms: 9,
        change: ArchivedChange::DatedCommand(5, "a".into()),
    };
    assert_eq!(postcard::to_allocvec(&entry).unwrap(), b"\x01\x09\x03\x05\x01a");
}
