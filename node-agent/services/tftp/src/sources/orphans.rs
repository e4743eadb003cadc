//! Orphans: files whose source is not in the configuration.
//!
//! They are removed only if the source was dropped from this group's configuration, and only after all other sources
//! have been imported. A restored group that lacks a source has dropped nothing.

use std::collections::BTreeMap;

use operator_api::config::LOCAL_ROOT;
use replication::ProposeError;
use tftp_core::state::{Actor, Command, SourceChange};

use super::Sources;

const HEALTH_PART: &str = "files without a source";

/// Orphans are removed once they have been found this often in a row. Until then, other sources take over their names.
const CHECKS_BEFORE_REMOVAL: u32 = 2;
const CHECKS_BEFORE_ALARM: u32 = 4;

impl Sources {
    /// The files of `local --tftp-root` stay also when a start omits that flag.
    pub(super) fn is_missing(&self, source: &str) -> bool {
        source != LOCAL_ROOT && !self.is_configured(source)
    }

    /// Whether `source` has run in this group, and no member has it any more.
    pub(super) fn is_dropped(&self, source: &str) -> bool {
        let is_stopped = self.configured.lock().stopped.contains(source);
        self.is_missing(source) && *self.are_agreed.borrow() && (is_stopped || self.record(source).is_some())
    }

    /// On the leader: removes the orphans that may go, and raises an alarm about the others. `checks` counts how often
    /// in a row there were any.
    pub(super) async fn check_orphans(&self, checks: &mut u32) {
        let (replica, leads) = (&self.replica, self.leads());
        let mut sources = replica.local(|state| {
            let mut counts =
                BTreeMap::from_iter(state.source_records().keys().map(|name| (&name[..], 0_usize)));
            for (.., source) in state.sourced().filter(|_| leads) {
                *counts.entry(source).or_default() += 1;
            }
            BTreeMap::from_iter(counts.into_iter().map(|(name, count)| (name.to_owned(), count)))
        });
        self.configured
            .lock()
            .stopped
            .retain(|name| sources.contains_key(name));
        sources.retain(|source, _| leads && *self.are_agreed.borrow() && self.is_missing(source));
        *checks = if sources.is_empty() {
            0
        } else {
            checks.saturating_add(1)
        };
        let mut alarm = None;
        for (source, count) in sources.into_iter().filter(|_| *checks >= CHECKS_BEFORE_REMOVAL) {
            if let Some(why) = self.why_kept(&source).filter(|_| count > 0) {
                alarm = Some(format!(
                    "{count} files came from the source `{source}`, which is not configured, and are kept {why}: \
                     `quorate-agent files accept {source}` removes them, and `files keep {source}` keeps them for good"
                ));
            } else if let Err(error) = self.remove(&source).await {
                tracing::warn!(source, %error, "could not remove a file whose source is no longer configured");
            }
        }
        match alarm.filter(|_| *checks >= CHECKS_BEFORE_ALARM) {
            Some(alarm) => replica.health().trouble(HEALTH_PART, alarm),
            None => replica.health().well(HEALTH_PART),
        }
    }

    fn why_kept(&self, source: &str) -> Option<String> {
        if self.is_accepted(source) {
            return None;
        }
        if !self.is_dropped(source) {
            return Some("because this group has no record of that source, as after a restore".to_owned());
        }
        let definitions = self.configured.lock().definitions.clone();
        let imported = |name: &str| self.record(name)?.imported;
        let (pending, _) = definitions
            .iter()
            .find(|&(name, own)| imported(name).as_ref() != Some(own))?;
        Some(format!("until the source `{pending}` has been imported"))
    }

    async fn remove(&self, source: &str) -> Result<(), ProposeError> {
        let paths = self.replica.local(|state| {
            let own = state.sourced().filter(|(.., of)| *of == source);
            Vec::from_iter(own.map(|(path, ..)| path.clone()))
        });
        for path in paths {
            let actor = Actor::DroppedSource(source.to_owned());
            self.files.remove(path.clone(), actor).await?;
            tracing::info!(
                source,
                path = path.as_str(),
                "file removed: its source is no longer configured in `sources`"
            );
        }
        if self.record(source).is_some() {
            let (source, change) = (source.to_owned(), SourceChange::Forget);
            self.replica.propose(Command::Source { source, change }).await?;
        }
        Ok(())
    }
}
