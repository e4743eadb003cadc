use super::*;

fn record(value: &str, created: u64, modified: u64, version: u64) -> Record {
    Record {
        value: value.to_owned(),
        created,
        modified,
        version,
    }
}

fn keys<const N: usize>(records: [(&str, Record); N]) -> Keys {
    records.map(|(key, record)| (key.to_owned(), record)).into()
}

fn change(value: &str, compare: &[(&str, u64)], puts: &[&str], deletes: &[&str]) -> Request {
    let named = |keys: &[&str]| keys.iter().map(|&key| key.to_owned()).collect();
    Request::Change(Change {
        value: value.to_owned(),
        compare: compare
            .iter()
            .map(|&(key, revision)| (key.to_owned(), revision))
            .collect(),
        puts: named(puts),
        deletes: named(deletes),
    })
}

fn done(revision: u64, holds: bool, keys: Keys) -> Answer {
    Answer::Done {
        revision,
        holds,
        keys: Some(keys),
    }
}

fn event(revision: u64, key: &str, put: Option<(&str, u64, u64)>) -> Event {
    Event {
        revision,
        key: key.to_owned(),
        put: put.map(|(value, created, version)| (value.to_owned(), created, version)),
    }
}

/// Both keys as revision 5 has them.
fn first() -> Keys {
    keys([("a", record("1", 5, 5, 1)), ("b", record("1", 5, 5, 1))])
}

/// The one key that is left at revision 7.
fn second() -> Keys {
    keys([("a", record("2", 5, 7, 2))])
}

/// The index of each call in [`history`].
const FIRST: usize = 0;
const SECOND: usize = 1;
const FAILED: usize = 2;
const NOW: usize = 3;
const OLD: usize = 4;
const COMPACTION: usize = 5;
const COMPACTED: usize = 6;
const BEHIND: usize = 7;
const WATCH: usize = 8;

/// A correct history with two transactions, in which each call starts after the previous response.
fn history() -> Vec<Call> {
    let read = |revision, local| Request::Read { revision, local };
    let told = vec![
        event(5, "a", Some(("1", 5, 1))),
        event(5, "b", Some(("1", 5, 1))),
        event(7, "a", Some(("2", 5, 2))),
        event(7, "b", None),
    ];
    let calls = [
        (change("1", &[], &["a", "b"], &[]), done(5, true, first())),
        (
            change("2", &[("a", 5)], &["a"], &["b", "c"]),
            done(7, true, second()),
        ),
        (change("3", &[("b", 5)], &["b"], &[]), done(7, false, second())),
        (read(0, false), done(8, true, second())),
        (read(6, false), done(8, true, first())),
        (
            Request::Compact { revision: 7 },
            Answer::Done {
                revision: 8,
                holds: true,
                keys: None,
            },
        ),
        (read(6, false), Answer::Compacted),
        (read(0, true), done(6, true, first())),
        (Request::Watch { from: 2 }, Answer::Told(told)),
    ];
    let calls = calls
        .into_iter()
        .zip(1..)
        .map(|((request, answer), number)| Call {
            client: "c".to_owned(),
            request,
            called: number * 10,
            returned: number * 10 + 5,
            answer,
        });
    calls.collect()
}

#[test]
fn right_history_passes_and_is_counted() {
    let checked = Checked {
        changes: 2,
        several: 2,
        unanswered: 0,
        reads: 2,
        old_reads: 1,
        compactions: 1,
        refused: 1,
    };
    assert_eq!(check(&history()), Ok(checked));
    let mut unknown = history();
    unknown[SECOND].answer = Answer::Unknown;
    assert_eq!(check(&unknown).map(|checked| checked.unanswered), Ok(1));
}

/// Corrupts the correct history in one way, and expects an error that contains `what`.
fn finds(what: &str, spoil: impl FnOnce(&mut Vec<Call>)) {
    let mut calls = history();
    spoil(&mut calls);
    let found = check(&calls).expect_err(what);
    assert!(found.contains(what), "{what:?} was expected: {found}");
}

fn told(calls: &mut [Call]) -> &mut Vec<Event> {
    match &mut calls[WATCH].answer {
        Answer::Told(events) => events,
        other => panic!("{other:?}"),
    }
}

#[test]
fn half_a_transaction_is_found() {
    finds("made this of revision 5", |calls| drop(told(calls).remove(1)));
    finds("made this of revision 5", |calls| told(calls)[1].revision = 6);
    finds("others were read", |calls| {
        let half = keys([("a", record("2", 5, 7, 2)), ("b", record("1", 5, 5, 1))]);
        calls[NOW].answer = done(8, true, half);
    });
}

#[test]
fn reads_of_another_revision_are_found() {
    finds("others were read", |calls| {
        calls[OLD].answer = done(8, true, second())
    });
    finds("others were read", |calls| {
        calls[BEHIND].answer = done(6, true, second())
    });
    finds("others were read", |calls| {
        calls[SECOND].answer = done(7, true, first())
    });
    finds("older than the revision", |calls| {
        calls[OLD].answer = done(5, true, first())
    });
    finds("in the future", |calls| calls[OLD].answer = Answer::Future);
}

#[test]
fn wrong_outcomes_are_found() {
    finds("it took place at", |calls| calls[SECOND].answer = Answer::Never);
    finds("it took place at", |calls| {
        calls[SECOND].answer = done(7, false, second())
    });
    finds("it took place at", |calls| {
        calls[FAILED].answer = done(8, true, second())
    });
    finds("the conditions hold", |calls| {
        calls[FAILED].request = change("3", &[("a", 7)], &["b"], &[])
    });
    finds("against its conditions", |calls| {
        calls[SECOND].request = change("2", &[("a", 0)], &["a"], &["b"])
    });
    finds("no transaction explains revision 5", |calls| {
        calls[FIRST].request = change("9", &[], &["a"], &[])
    });
    finds("took place twice", |calls| {
        told(calls).push(event(9, "a", Some(("2", 5, 3))))
    });
    finds("refused", |calls| {
        calls[NOW].answer = Answer::Refused("why".to_owned())
    });
}

#[test]
fn revisions_follow_the_clock() {
    finds("was known before", |calls| {
        calls[OLD].answer = done(7, true, first())
    });
    finds("was known before", |calls| calls[SECOND].called = 1_000);
    // Even a lagging member's response proves that its revision exists.
    finds("was known before", |calls| {
        calls[BEHIND].answer = done(7, true, second());
        (calls[BEHIND].called, calls[BEHIND].returned) = (16, 17);
    });
}

#[test]
fn compactions_explain_what_is_refused_and_nothing_else() {
    finds("no client has compacted it", |calls| {
        calls[COMPACTION].answer = Answer::Never
    });
    finds("no client has compacted it", |calls| {
        calls[COMPACTION].request = Request::Compact { revision: 6 }
    });
    finds("no client has compacted it", |calls| {
        calls[COMPACTION].answer = Answer::Compacted
    });
    finds("was compacted before", |calls| {
        calls[COMPACTED].answer = done(8, true, first())
    });
}

#[test]
fn watches_have_no_gaps_and_agree() {
    let again = |calls: &mut Vec<Call>, spoil: fn(&mut Vec<Event>)| {
        let mut second = calls[WATCH].clone();
        if let Answer::Told(events) = &mut second.answer {
            spoil(events);
        }
        calls.push(second);
    };
    finds("a watch was told None", |calls| {
        again(calls, |events| drop(events.drain(..2)))
    });
    finds("a watch was told Some", |calls| {
        again(calls, |events| events[2].put = None)
    });
    finds("out of order", |calls| {
        again(calls, |events| events.rotate_left(2))
    });
    finds("told twice", |calls| {
        again(calls, |events| events.insert(0, events[0].clone()))
    });
}
