use super::*;

fn by(actor: Actor, command: Command) -> Command {
    Command::By {
        actor,
        command: Box::new(command),
    }
}

fn of_boot(change: SourceChange) -> Command {
    Command::Source {
        source: "boot".to_owned(),
        change,
    }
}

fn seen() -> Command {
    of_boot(SourceChange::Seen {
        member: 0,
        location: "here".to_owned(),
        undeleted_at: 0,
    })
}

fn undelete(id: u64) -> Command {
    by(
        Actor::Undelete,
        Command::Undelete {
            ids: vec![id],
            limits: FileLimits {
                files_max: 9,
                content_bytes_max: 99,
            },
        },
    )
}

/// Applies the commands, and checks that a member that restarts from a snapshot before each gets the same state.
fn after(commands: impl IntoIterator<Item = Command>) -> TftpState {
    let (mut state, mut restarted) = (TftpState::default(), TftpState::default());
    for (index, command) in (1..).zip(commands) {
        restarted = TftpState::restore(&restarted.snapshot()).unwrap();
        assert_eq!(
            state.apply(at(index), command.clone()),
            restarted.apply(at(index), command)
        );
        assert_eq!(format!("{:?}", state.trash), format!("{:?}", restarted.trash));
    }
    state
}

fn trash(state: &TftpState) -> Vec<String> {
    let row = |(_, old): (u64, &Trashed)| format!("{}{} by {}", old.path, old.file.content.0[0], old.by);
    state.trash_after(0).map(row).collect()
}

#[test]
fn trash_gets_removed_and_overwritten_versions_but_no_unchanged_one() {
    let state = after([
        put("a", 1, 10),
        by(Actor::Admin, put("a", 1, 10)),
        by(Actor::Upload, put("a", 2, 10)),
        by(Actor::Admin, remove("a")),
        undelete(1),
        undelete(2),
    ]);
    assert_eq!(
        trash(&state),
        ["a1 by an upload", "a2 by the admin API", "a1 by undelete"]
    );
    assert_eq!(state.lookup(&path("a")).unwrap().content, hash(2));
}

#[test]
fn oldest_versions_give_way_to_new_files() {
    let state = after((1..=5).map(|byte| by(Actor::Upload, put_within("a", byte, 10, 9, 30))));
    assert_eq!(trash(&state), ["a3 by an upload", "a4 by an upload"]);
}

#[test]
fn source_must_see_its_files_again_after_an_undelete_and_after_a_restore() {
    let start = [
        seen(),
        put_from("boot", "a", 1, 10),
        by(Actor::Admin, remove("a")),
    ];
    let mut restored = after(start.clone());
    assert_eq!(restored.source_records()["boot"].locations.len(), 1);
    restored.count_from(100);
    assert!(restored.source_records().is_empty());

    let state = after(start.into_iter().chain([undelete(1), seen()]));
    assert_eq!(state.origin(&path("a")), Some("boot"));
    assert!(state.source_records()["boot"].locations.is_empty());
}

#[test]
fn entries_and_snapshots_of_format_7_keep_their_bytes() {
    let commands = [
        put_from("old", "a", 1, 10),
        of_boot(SourceChange::Forget),
        of_boot(SourceChange::TakeOver {
            files: vec![(path("a"), "old".to_owned())],
        }),
        of_boot(SourceChange::Synced {
            imported: Some("d".to_owned()),
        }),
        seen(),
        by(Actor::Source("boot".to_owned()), remove("a")),
        undelete(7),
        Command::Purge { ids: vec![7] },
        of_boot(SourceChange::Accept),
    ];
    expect!["080d04626f6f74040d04626f6f7403010161036f6c640d04626f6f74010101640d04626f6f7400000468657265000a0204626f6f740101610a040b010709630c01070d04626f6f7402"].assert_eq(&hex::encode(postcard::to_allocvec(&commands[1..]).unwrap()));
    expect!["0300060000000104626f6f7401000468657265000101640189d095ffbc31010101016101010101010101010101010101010101010101010101010101010101010101010a0181d095ffbc310104626f6f7486d095ffbc310204626f6f7400"].assert_eq(&hex::encode(after(commands).snapshot()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(53), ..ProptestConfig::default() })]
    #[test]
    fn files_and_trash_together_stay_within_the_limit(steps in prop::collection::vec((0..5_u8, 0..3_u8, 1..9_u8), 0..40)) {
        let state = after(steps.into_iter().map(|(kind, name, byte)| match kind {
            0 => by(Actor::Admin, remove(&name.to_string())),
            1 => undelete(byte.into()),
            2 => Command::Purge { ids: vec![byte.into()] },
            _ => by(Actor::Admin, put_within(&name.to_string(), byte, 20, 9, 99)),
        }));
        let trashed = state.trash_after(0).map(|(_, old)| (old.file.content, old.file.size));
        let contents: BTreeMap<_, _> = state.referenced().chain(trashed).collect();
        prop_assert!(contents.values().sum::<u64>() <= 99);
    }
}

#[test]
fn upload_keeps_its_sender_through_the_trash_and_a_snapshot_until_it_is_replaced() {
    let (path, switch) = (FilePath::try_new("a").unwrap(), [192, 0, 2, 7].into());
    let undelete = Command::Undelete {
        ids: vec![1],
        limits: FileLimits {
            files_max: 9,
            content_bytes_max: 99,
        },
    };
    let mut state = TftpState::default();
    for (index, (command, sender)) in (1..).zip([
        (by(Actor::Sender(switch), put("a", 1, 10)), Some(switch)),
        (by(Actor::Admin, put("a", 2, 10)), None),
        (by(Actor::Undelete, undelete), Some(switch)),
        (by(Actor::Admin, Command::Remove { path: path.clone() }), None),
    ]) {
        state.apply(LogTime { unix_ms: 1, index }, command);
        state = TftpState::restore(&state.snapshot()).unwrap();
        assert_eq!(state.sender(&path), sender, "entry {index}");
    }
    state.purge(&[1, 2, 3]);
    assert!(state.senders.is_empty());
}
