//! Searches all states of `model.rs`, breadth first.
#![expect(clippy::disallowed_types, reason = "the map is never iterated")]

use std::collections::HashMap;
use std::rc::Rc;

use super::model::State;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Progress,
    Restart,
    Fault,
}

/// All states in the order of their distance from the start, and for each the steps that lead to it.
struct Graph {
    states: Vec<Rc<State>>,
    sources: Vec<Vec<(usize, Step)>>,
}

impl Graph {
    fn explore() -> Self {
        let (mut states, mut sources) = (vec![Rc::<State>::default()], vec![Vec::new()]);
        let (mut numbers, mut from) = (HashMap::from([(states[0].clone(), 0)]), 0);
        while let Some(state) = states.get(from) {
            for (step, after) in [
                (Step::Progress, state.after_progress()),
                (Step::Restart, state.after_restart()),
                (Step::Fault, state.after_fault()),
            ] {
                for state in after {
                    let to = *numbers.entry(Rc::new(state)).or_insert_with_key(|state| {
                        states.push(state.clone());
                        sources.push(Vec::new());
                        states.len() - 1
                    });
                    sources[to].push((from, step));
                }
            }
            from += 1;
        }
        Self { states, sources }
    }

    /// Asserts that each state with `premise` reaches `goal` by steps up to `most`. Prints a shortest counterexample.
    fn assert_reaches(&self, premise: fn(&State) -> bool, most: Step, goal: fn(&State) -> bool) {
        let mut reaches = Vec::from_iter(self.states.iter().map(|state| goal(state)));
        let mut open = Vec::from_iter((0..reaches.len()).filter(|number| reaches[*number]));
        while let Some(to) = open.pop() {
            for (from, step) in &self.sources[to] {
                if *step <= most && !std::mem::replace(&mut reaches[*from], true) {
                    open.push(*from);
                }
            }
        }
        let stuck = (0..reaches.len()).find(|number| !reaches[*number] && premise(&self.states[*number]));
        let path = std::iter::successors(stuck, |to| (*to > 0).then(|| self.sources[*to][0].0));
        let path = String::from_iter(path.map(|number| format!("{:?}\n", self.states[number])));
        assert!(stuck.is_none(), "a stuck state, and those before it:\n{path}");
    }
}

#[test]
fn three_members_with_two_faults_keep_their_promises_and_regain_a_leader() {
    let graph = Graph::explore();
    assert!(graph.states.len() > 10_000, "only {} states", graph.states.len());
    graph.assert_reaches(State::has_repairable_quorum, Step::Progress, State::serves);
    graph.assert_reaches(State::is_repairable, Step::Restart, State::is_whole);
}
