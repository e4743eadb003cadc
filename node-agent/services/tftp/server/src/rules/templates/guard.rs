//! Installs the [review](super::review) of changes, and raises an alarm while a faulty template or table is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use replication::Replica;
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, TftpState};
use tokio::time::sleep;

use super::inputs::include_paths;
use super::render::Role;
use crate::files::Files;
use crate::rules::Naming;
use crate::rules::template::Finding;

/// The key of the alarm in the member's health report.
const HEALTH_KEY: &str = "templates";
/// Maximum number of faults that the alarm names.
const NAMED_MAX: usize = 3;
/// Log entries arrive in bursts, so the files are looked at no more often than this.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// How often to look at the files without a change, to retry checks and to let faults expire.
const RECHECK_EVERY: Duration = Duration::from_secs(10);

/// What was found in each file, and for which content.
type Findings = BTreeMap<FilePath, (ContentHash, Finding)>;

impl Naming {
    /// Guards the templates and tables of these rules in `files`, and keeps their alarm up to date.
    pub async fn guard_templates(
        self: &Arc<Self>,
        files: &Files,
        replica: &Replica<TftpState>,
    ) -> Infallible {
        let naming = self.clone();
        files.review_changes(Arc::new(move |files, proposal| {
            let naming = naming.clone();
            async move { naming.review(&files, proposal).await }.boxed()
        }));
        if !self.names.has_templates() {
            replica.health().well(HEALTH_KEY);
            let has_templates = |state: &TftpState| {
                let mut profiles = state.inventory().profiles();
                profiles.any(|(_, profile, _)| profile.templates().next().is_some())
            };
            files.await_local(has_templates).await;
        }
        let (mut applied, mut findings) = (replica.applied(), Findings::new());
        let (mut of_profiles, mut seen) = (BTreeMap::new(), None);
        loop {
            let versions = files.local(|state| (state.inventory().changed(), state.files_changed()));
            if seen.replace(versions) != Some(versions) {
                self.learn_includes_of_profiles(files, &mut of_profiles).await;
            }
            findings = self.check_stored(files, findings).await;
            let mut faults = BTreeSet::from_iter(files.local(|state| self.templates.faults.lasting(state)));
            for (path, (_, finding)) in &findings {
                let role = self.role(path).unwrap_or(Role::Template);
                faults.extend(finding.fault.iter().map(|(_, reason)| role.blame(path, reason)));
            }
            match alarm(&faults) {
                Some(alarm) => replica.health().trouble(HEALTH_KEY, alarm),
                None => replica.health().well(HEALTH_KEY),
            }
            sleep(DEBOUNCE).await;
            tokio::select! {
                Ok(()) = applied.changed() => {}
                () = self.templates.faults.reported.notified() => {}
                () = sleep(RECHECK_EVERY) => {}
            }
        }
    }

    pub(super) fn role(&self, path: &FilePath) -> Option<Role> {
        if self.names.tables().any(|table| table == path) {
            return Some(Role::Table);
        }
        (self.names.may_render(path) || self.templates.faults.has_learned(path)).then_some(Role::Template)
    }

    /// Checks the stored tables and templates, except for those that are unchanged since `before`.
    async fn check_stored(&self, files: &Files, mut before: Findings) -> Findings {
        let learned = files.local(|state| self.templates.faults.learned(state));
        let paths = self.names.tables().cloned().chain(self.names.named_templates());
        let mut findings = Findings::new();
        for path in BTreeSet::from_iter(paths.chain(learned)) {
            let Some(stored) = files.local(|state| state.lookup(&path)) else {
                continue;
            };
            let known = before
                .remove(&path)
                .filter(|(content, _)| *content == stored.content);
            let checked = match known {
                Some(known) => Some(known),
                None => self.check_file(files, &path).await,
            };
            let Some((content, finding)) = checked else {
                continue;
            };
            // The next pass checks the included files.
            let included = finding.includes.iter().filter_map(|name| {
                let mut paths = include_paths(&path, name).into_iter();
                paths.find(|path| files.local(|state| state.lookup(path).is_some()))
            });
            self.templates.faults.learn(Vec::from_iter(included).iter());
            let named = finding.includes.iter().map(|name| ("", name.as_str()));
            let computed = finding.computed_includes.iter();
            let computed = computed.map(|(start, end)| (start.as_str(), end.as_str()));
            self.templates.faults.learn_includes(named.chain(computed));
            findings.insert(path, (content, finding));
        }
        findings
    }

    /// `None` if the file cannot be checked now.
    async fn check_file(&self, files: &Files, path: &FilePath) -> Option<(ContentHash, Finding)> {
        let file = files.open(path).await.ok()?;
        let role = self.role(path).unwrap_or(Role::Template);
        let finding = self.templates.pool.check(role, path, &file).await.ok()?;
        Some((file.version.content, finding))
    }
}

fn alarm(faults: &BTreeSet<String>) -> Option<String> {
    let mut named = Vec::from_iter(faults.iter().take(NAMED_MAX).cloned());
    if faults.len() > NAMED_MAX {
        named.push(format!(
            "{} more templates or tables are faulty",
            faults.len() - NAMED_MAX
        ));
    }
    (!named.is_empty()).then(|| named.join("; "))
}
