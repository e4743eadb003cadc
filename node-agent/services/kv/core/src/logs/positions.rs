//! Extraction from copies whose lines have positions. For each log, the store keeps the stretches that it has handed out,
//! so late copies fill gaps, in any order.
//!
//! The types here are stored on disk, and their encoding must stay compatible.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{SERVERS_MAX, Unplaced};
use crate::Outcome;

/// Number of files that are tracked for a server. The one whose last copy is oldest is forgotten first.
const FILES_MAX: usize = 128;
/// Number of stretches that are tracked for a server. Beyond it, the oldest gap is closed, and its lines are never returned.
const STRETCHES_MAX: usize = 256;

/// A byte offset and 0, or a timestamp in nanoseconds and the number of earlier lines with it.
pub type Position = (u64, u64);
/// The positions from the first up to, but without, the second.
pub type Stretch = (Position, Position);

/// What a copy covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The digest of the file's identity; `None` if the positions are timestamps.
    pub(super) file: Option<u64>,
    pub(super) stretch: Stretch,
    /// Whether the copy may be the beginning of the log.
    pub(super) may_begin: bool,
}

/// For each server, its logs in the order of their last copies.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PositionedLogs(BTreeMap<Arc<str>, Vec<PositionedLog>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PositionedLog {
    file: Option<u64>,
    /// What has been handed out, in order. No two touch.
    stretches: Vec<Stretch>,
}

impl PositionedLogs {
    pub(crate) fn has(&self, server: &str) -> bool {
        self.0.contains_key(server)
    }

    pub(crate) fn servers(&self) -> usize {
        self.0.len()
    }

    /// Claims the parts of a copy that have not been handed out.
    pub(super) fn extract(&mut self, server: Arc<str>, copy: &Coverage) -> Outcome {
        if !self.has(&server) && self.servers() >= SERVERS_MAX {
            return Outcome::Full;
        }
        let known = self.0.get(&server).and_then(|logs| logs.first());
        if known.is_some_and(|log| log.file.is_some() != copy.file.is_some()) {
            return Outcome::Unplaced(Unplaced::OtherKind);
        }
        if copy.stretch.0 >= copy.stretch.1 {
            let (new, gap) = (Vec::new(), !copy.may_begin);
            return Outcome::Claimed { new, gap };
        }
        let (logs, file) = (self.0.entry(server).or_default(), copy.file);
        let known = logs.extract_if(.., |log| log.file == file).next();
        let mut stretches = known.map(|log| log.stretches).unwrap_or_default();
        let outcome = claim(&mut stretches, copy);
        logs.push(PositionedLog { file, stretches });
        if logs.len() > FILES_MAX {
            logs.remove(0);
        }
        if logs.iter().map(|log| log.stretches.len()).sum::<usize>() > STRETCHES_MAX
            && let Some(PositionedLog { stretches, .. }) = logs.iter_mut().find(|log| log.stretches.len() > 1)
        {
            stretches[0].1 = stretches.remove(1).1;
        }
        outcome
    }
}

fn claim(stretches: &mut Vec<Stretch>, copy: &Coverage) -> Outcome {
    let (start, end) = copy.stretch;
    let before = stretches.partition_point(|known| known.1 < start);
    let touched = before..stretches.partition_point(|known| known.0 <= end);
    let (mut new, mut next, mut joined) = (Vec::new(), start, copy.stretch);
    let continues = stretches.get(before).is_some_and(|known| known.0 <= start);
    for known in stretches.drain(touched) {
        new.extend((next < known.0).then_some((next, known.0)));
        (next, joined) = (known.1, (joined.0.min(known.0), joined.1.max(known.1)));
    }
    new.extend((next < end).then_some((next, end)));
    stretches.insert(before, joined);
    let gap = !continues && (before > 0 || !copy.may_begin);
    Outcome::Claimed { new, gap }
}
