use super::*;
use crate::admin::{Away, Holdings, LogEnd};
use crate::membership::recovery::{check_removal, quorum};

const OLD: &str = "5e1f0000-0000-4000-8000-0123456789ab";
/// UUID of a group that was recovered from [`OLD`] at log index 1,000,000.
const NEW: &str = "00000000-03e8-7000-8000-0123456789ab";

/// The members as [`situation`] reads them. Without a leader no follower is ready.
fn seen(members: &str, group: &str) -> Observed {
    let mut observed = situation("done", members, group);
    observed.initialization = Initialization::Done {
        group_id: OLD.to_owned(),
    };
    for status in observed.answers.values_mut().flatten() {
        let detail = status.detail.as_mut().unwrap();
        detail.ready = members.contains('*');
        detail.group_id = status
            .node_id
            .map(|id| if id > 1_000_000 { NEW } else { OLD }.to_owned());
    }
    observed
}

#[test]
fn recovery_needs_a_lost_quorum_or_the_word_of_the_administrator() {
    for (members, plain, forced) in [
        ("1* 4 empty", "needs no recovery", "needs no recovery"),
        ("1 4 empty", "which is a quorum", "recovers"),
        ("1 down down", "no response from tftp-1, tftp-2", "recovers"),
        ("1 empty down", "no response from tftp-2", "recovers"),
        ("1 empty empty", "recovers", "recovers"),
        ("down empty empty", "restore a backup", "restore a backup"),
    ] {
        let observed = seen(members, "0=1 1=4 2=8");
        for (force, expected) in [(false, plain), (true, forced)] {
            let decided = quorum(answered(&observed)).recoverable(force);
            let said = decided.err().unwrap_or_else(|| "recovers".to_owned());
            assert!(said.contains(expected), "{members}, force {force}: {said}");
        }
    }
}

#[test]
fn survivor_with_the_newest_log_is_chosen_and_not_that_with_the_longest() {
    let observed = seen("1 4 empty empty empty", "0=1 1=4 2=8 3=12 4=16");
    let outage = quorum(answered(&observed)).recoverable(false).unwrap();
    let holdings = [(3, 60), (2, 90)].map(|(term, index)| Holdings {
        log_end: LogEnd {
            term,
            leader_id: 1,
            index,
        },
        ..Holdings::default()
    });
    for wanted in [None, Some("tftp-0")] {
        assert_eq!(outage.choose(&holdings, wanted).unwrap().name, "tftp-0");
    }
    let refused = outage.choose(&holdings, Some("tftp-1")).unwrap_err();
    assert!(
        refused.starts_with("tftp-0 has a newer log than tftp-1"),
        "{refused}"
    );
    assert!(outage.choose(&holdings, Some("tftp-2")).is_err());
}

#[test]
fn mark_follows_the_recovered_group_and_never_goes_back() {
    let mut observed = seen("1000001* 4 empty", "0=1000001");
    assert_eq!(short(&plan(&observed, &wanted(3))), format!("record {NEW}"));
    observed.initialization = Initialization::Done {
        group_id: NEW.to_owned(),
    };
    assert_eq!(short(&plan(&observed, &wanted(3))), "tftp-0: add tftp-2");
    // The old member is not reset, which would delete its disk.
    observed.answers.insert(name(2), None);
    assert_eq!(
        short(&plan(&observed, &wanted(3))),
        "wait: waiting for tftp-1 to start"
    );
    observed.initialization = Initialization::Done {
        group_id: OLD.replace("89ab", "0000"),
    };
    assert!(short(&plan(&observed, &wanted(3))).starts_with("stuck: tftp-0 belongs to"));
}

#[test]
fn removal_keeps_the_quorum_and_the_last_copy() {
    let refusal = |group: &str, away: &[usize], removed: usize| {
        let mut leader = seen("1*", group).answers[&name(0)].clone().unwrap();
        let members = &mut leader.detail.as_mut().unwrap().members;
        for number in away {
            members[*number].away = Some(Away {
                seconds: 9,
                reason: String::new(),
            });
        }
        let member = members[removed].clone();
        check_removal(&leader, &member).err().unwrap_or_default()
    };
    assert_eq!(refusal("0=1 1=4 2=8", &[2], 2), "");
    assert_eq!(refusal("0=1 1=4 2=8", &[], 2), "");
    assert!(refusal("0=1 1=4 2=8", &[1], 2).ends_with("first bring back or replace tftp-1"));
    assert!(refusal("0=1 1=4 2=8", &[], 0).contains("is the leader"));
    assert!(refusal("0=1 1=4?", &[], 0).contains("last copy"));
}

#[test]
fn data_in_quarantine_prevents_a_bootstrap_and_is_salvaged_only_with_force() {
    let mut observed = seen("empty empty empty", "");
    let detail = observed
        .answers
        .get_mut(&name(1))
        .unwrap()
        .as_mut()
        .unwrap()
        .detail
        .as_mut()
        .unwrap();
    (detail.group_id, detail.alarm) = (Some(OLD.to_owned()), Some("would lose log entry 7".to_owned()));
    let refused = quorum(answered(&observed)).recoverable(false).unwrap_err();
    assert!(refused.contains("tftp-1: would lose log entry 7"), "{refused}");
    assert_eq!(
        quorum(answered(&observed)).recoverable(true).unwrap().survivors[0].name,
        "tftp-1"
    );
    assert_eq!(
        short(&plan(&observed, &wanted(3))),
        "wait: tftp-1: would lose log entry 7"
    );
    observed.initialization = Initialization::Never;
    assert_eq!(short(&plan(&observed, &wanted(3))), format!("record {OLD}"));
}
