//! Numbered orders. The model repeats any command that was ever given, and watches the disk.

use proptest::prelude::*;

use super::*;

fn order(profile: &str, number: Option<u32>) -> Action {
    Action::Order(profile.parse().unwrap(), number)
}

impl Group {
    /// Commits the edit only if its preview shows a difference, as the leader does.
    fn command(&mut self, edit: Edit) -> Result<bool, Refusal> {
        let (edits, mut logged) = (vec![(edit, Terms::default())], self.clone());
        let previewed = self
            .inventory
            .preview(&edits, (self.index, self.unix_ms), &self.files);
        let edited = logged.apply(Change::edits(edits, self.index, false));
        let foretold = previewed
            .clone()
            .map(|all| Vec::from_iter(all.into_iter().map(|own| own.edited)));
        assert_eq!(foretold, edited);
        let differs = previewed?.iter().any(|own| own.before != own.after);
        if differs {
            *self = logged;
        }
        Ok(differs)
    }

    fn end(&self) -> Option<bool> {
        let (_, record) = self.inventory.device(&port(1))?;
        Some(record.installation.end?.is_done)
    }
}

#[derive(Debug, Clone)]
enum Step {
    Order(u32, &'static str),
    Again,
    Cancel(Action),
    Boot,
    Failover,
    /// Restores the state of so many steps ago.
    Restore(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let cancellations = vec![Action::Assign(Target::Local), Action::Unassign, Action::Remove];
    let step = prop_oneof![
        8 => (1..4_u32, prop::sample::select(vec!["debian", "rocky"])).prop_map(|(number, profile)| Step::Order(number, profile)),
        1 => Just(Step::Again),
        2 => prop::sample::select(cancellations).prop_map(Step::Cancel),
        6 => Just(Step::Boot),
        1 => Just(Step::Failover),
        1 => (0..8_usize).prop_map(Step::Restore),
    ];
    prop::collection::vec(step, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000, failure_persistence: None, rng_seed: prop::test_runner::RngSeed::Fixed(96), ..ProptestConfig::default()
    })]

    #[test]
    fn no_number_installs_twice_and_a_repeated_command_changes_nothing(steps in steps()) {
        let (mut group, server) = (Group::new(), machine(1, "", ""));
        group.put_profile("rocky", false);
        let (mut history, mut installed) = (vec![group.clone()], BTreeSet::new());
        for step in steps {
            match step {
                Step::Order(number, profile) => {
                    let edit = Edit::of(port(1), order(profile, Some(number)));
                    group.command(edit.clone()).ok();
                    prop_assert_ne!(group.command(edit), Ok(true));
                }
                Step::Again => {
                    group.command(Edit::of(port(1), order("debian", None))).unwrap();
                    prop_assert!(group.clone().installs(&server));
                    // The administrator vouches for the device, so the numbers of a lost log are free again.
                    let last = group.inventory.device(&port(1)).unwrap().1.installation_number();
                    installed.retain(|number| *number < last);
                }
                Step::Cancel(action) => {
                    group.command(Edit::of(port(1), action.clone())).unwrap();
                    prop_assert!(!group.command(Edit::of(port(1), action)).unwrap() && !group.clone().installs(&server));
                }
                Step::Boot if group.installs(&server) => {
                    let number = group.inventory.device(&port(1)).unwrap().1.installation_number();
                    prop_assert!(installed.insert(number), "installation {number} runs twice");
                }
                Step::Boot => {}
                Step::Failover => prop_assert_eq!(&group.reloaded(), &group.inventory),
                Step::Restore(steps) => {
                    let inventory = history[history.len().saturating_sub(steps + 1)].reloaded();
                    group = Group { inventory, ..group }.restored();
                }
            }
            history.push(group.clone());
        }
    }
}

#[test]
fn higher_number_installs_again_and_a_used_one_refuses_another_profile() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group.put_profile("rocky", false);
    for number in [1, 2] {
        let edit = |profile| Edit::of(port(1), order(profile, Some(number)));
        assert_eq!(group.command(edit("rocky")), Ok(true));
        assert_eq!(group.command(edit("debian")), Ok(true));
        assert!(matches!(group.choice(&server), Choice::Once(profile, _) if profile.to_string() == "debian"));
        assert!(group.installs(&server));
        assert!(matches!(
            group.command(edit("rocky")),
            Err(Refusal::NumberUsed(..))
        ));
    }
}

#[test]
fn one_time_boot_of_an_earlier_release_counts_as_the_first_installation() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group.assign(port(1), once());
    assert!(group.installs(&server));
    assert_eq!(
        group.command(Edit::of(port(1), order("debian", Some(1)))),
        Ok(false)
    );
}

#[test]
fn only_the_started_boot_reports_its_end_and_the_record_keeps_the_first_report() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group
        .command(Edit::of(port(1), order("debian", Some(1))))
        .unwrap();
    let [own, other] = [(); 2].map(|()| match group.select(&server) {
        Some(Change::Confirm(ticket)) => ticket,
        found => panic!("{found:?}"),
    });
    assert_eq!(group.apply(Change::End(own.clone(), true)), Err(Refusal::Void));
    group.apply(Change::Confirm(own.clone())).unwrap();
    assert_eq!(group.apply(Change::End(other, true)), Err(Refusal::Void));
    for is_done in [false, true] {
        group.apply(Change::End(own.clone(), is_done)).unwrap();
    }
    group.assign(port(1), Target::Local);
    assert_eq!(group.end(), Some(false));
    let text = hex::encode(
        postcard::to_stdvec(&(order("debian", Some(1)), group.inventory.installations())).unwrap(),
    );
    // Logs and snapshots of format 17 hold these bytes.
    expect!["060664656269616e010101010052540000000101010664656269616e03010001"].assert_eq(&text);
    group.command(Edit::of(port(1), order("debian", None))).unwrap();
    assert_eq!(group.end(), None);
}
