//! Keeps a faulty template or table from replacing a better one.
//!
//! The leader checks the new files, and renders the templates that use them for their devices. It refuses the change
//! before it writes the log entry. All members, also after a restart, therefore keep serving the same files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use replication::Replica;
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::inputs::{Inputs, Opened};
use super::render::{Role, Trial};
use crate::files::{Accepted, Files, OpenFile, Proposal};
use crate::rules::Naming;
use crate::rules::template::trial::{Objection, device_of};
use crate::rules::template::{Finding, Severity};

/// How long the renderings for one change of templates, tables or a profile may take. The command waits meanwhile.
pub const TRIAL_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum number of templates that are tried for one change.
const TRIALS_MAX: usize = 64;
/// Maximum number of stored files among which templates are looked for, and how many are read under one lock.
const SEARCHED_MAX: usize = 100_000;
const SEARCHED_AT_ONCE: usize = 1_000;
/// Maximum number of warnings about one change.
const WARNINGS_MAX: usize = 16;
/// How long a change waits for the review of others.
const TURN_WAIT_MAX: Duration = Duration::from_secs(60);
const NO_ROWS: &str = "it has no rows";

/// The review of one change.
struct Review<'a> {
    naming: &'a Naming,
    files: &'a Files,
    changes: &'a Opened,
    /// The templates and tables whose content changes, each with its stored version.
    replaced: BTreeMap<FilePath, Option<u64>>,
    /// A table that loses all its rows.
    emptied: Option<FilePath>,
    /// Whether objections are only warnings.
    is_forced: bool,
    warnings: Vec<String>,
}

impl Naming {
    /// Refuses a change that would take files away from devices, unless it is forced.
    pub(super) async fn review(
        &self,
        files: &Files,
        proposal: Proposal<Replica<TftpState>>,
    ) -> Result<Accepted, String> {
        let is_guarded =
            |path: &FilePath| self.role(path).is_some() || self.templates.faults.may_be_included(path);
        let replaced = |(path, file): &(FilePath, OpenFile)| {
            let stored = files.local(|state| state.lookup(path))?;
            (stored.content != file.version.content && is_guarded(path))
                .then(|| (path.clone(), Some(stored.version)))
        };
        let mut put = proposal.put.iter();
        if !put.any(|file| replaced(file).is_some() || self.names.tables().any(|table| *table == file.0)) {
            return Ok(Accepted::default());
        }
        // A template and a table that each suit the other's stored version may still not suit each other.
        let turn = timeout(TURN_WAIT_MAX, self.templates.turn.clone().lock_owned()).await;
        let turn = turn.map_err(|_| "other templates are being checked: try again later".to_owned())?;
        let replaced = proposal.put.iter().filter_map(replaced).collect();
        let mut changes = Opened::from_iter(proposal.removed.into_iter().map(|path| (path, None)));
        changes.extend(
            proposal
                .put
                .into_iter()
                .map(|(path, file)| (path, Some(Arc::new(file)))),
        );
        let mut review = Review {
            naming: self,
            files,
            replaced,
            changes: &changes,
            emptied: None,
            is_forced: proposal.is_forced,
            warnings: Vec::new(),
        };
        let Err(Objection { reason, devices }) = review.run().await else {
            review.warnings.truncate(WARNINGS_MAX);
            for warning in &review.warnings {
                warn!(warning, "a change of templates or tables is accepted");
            }
            return Ok(Accepted {
                warnings: review.warnings,
                turn: Some(turn),
            });
        };
        warn!(reason, devices, "a change of templates or tables is refused");
        let reason = format!("{reason}; the change is refused, and the stored version stays");
        // A source raises its own alarm, and clears it also when its file is changed back.
        if proposal.is_of_source {
            return Err(format!(
                "{reason} until you correct the source or remove the stored file"
            ));
        }
        if let Some(path) = review.replaced.keys().next().cloned() {
            let versions = review.replaced.into_iter().collect();
            self.templates.faults.report(&path, reason.clone(), versions);
        }
        Err(format!(
            "{} (`files put --force` stores it anyway)",
            naming_devices(reason, &devices)
        ))
    }
}

impl Review<'_> {
    async fn run(&mut self) -> Result<(), Objection> {
        for (path, file) in self.changes {
            match self.naming.role(path).zip(file.as_ref()) {
                Some((Role::Template, _)) if !self.replaced.contains_key(path) => {}
                Some((role, file)) => self.check(role, path, file).await?,
                None => {}
            }
        }
        if self.replaced.is_empty() {
            return Ok(());
        }
        let (trials, deadline) = (self.trials().await, Instant::now() + TRIAL_TIME_MAX);
        for (left, mut trial) in (1..=trials.len()).rev().zip(trials) {
            let share = u32::try_from(left).unwrap_or(u32::MAX);
            trial.time = deadline.saturating_duration_since(Instant::now()) / share;
            if let Some(mut objection) = self.judge(&trial).await {
                // A trial sees only the symptom of an empty table, but it knows the devices.
                if let Some(table) = self.emptied.take_if(|table| trial.tables.contains(table)) {
                    objection.reason = Role::Table.blame(&table, NO_ROWS);
                }
                self.object(objection)?;
            }
        }
        match self.emptied.take() {
            Some(table) => self.object_to(Role::Table, &table, NO_ROWS),
            None => Ok(()),
        }
    }

    /// Runs a trial, and keeps its warnings.
    async fn judge(&mut self, trial: &Trial) -> Option<Objection> {
        let pool = &self.naming.templates.pool;
        let stored = || Inputs::new(self.naming, self.files);
        let mut changed = stored();
        changed.changes = Some(self.changes);
        let failure = match pool.judge(trial, [stored(), changed]).await {
            Ok(verdict) => {
                self.warnings.extend(verdict.warnings);
                return verdict.objection;
            }
            Err(failure) => failure,
        };
        let reason = Role::Template.blame(&trial.template, format!("it cannot be tried: {failure}"));
        // Stored files that end their worker must not keep a correction out.
        if failure.is_beyond_limit()
            && let Err(alone) = pool.judge(trial, [stored(), stored()]).await
            && alone.is_beyond_limit()
        {
            self.warnings.push(format!("{reason}, also without the change"));
            return None;
        }
        Some(reason.into())
    }

    /// Objects to a file that is in a worse state than the one that it replaces, as far as that shows without a request.
    async fn check(&mut self, role: Role, path: &FilePath, file: &OpenFile) -> Result<(), Objection> {
        let (pool, is_replaced) = (&self.naming.templates.pool, self.replaced.contains_key(path));
        let unchecked = |reason| format!("it cannot be checked now: {reason}");
        let new = match pool.check(role, path, file).await {
            Ok(new) => new,
            Err(reason) if is_replaced => return self.object_to(role, path, &unchecked(reason)),
            Err(_) => return Ok(()),
        };
        if is_replaced && (new.fault.is_some() || new.is_empty) {
            // A file that no member can read is not worth keeping.
            let old = match self.files.open(path).await {
                Ok(stored) => pool.check(role, path, &stored).await,
                Err(error) => Ok(Finding::broken(error.to_string())),
            };
            let severity = |finding: &Finding| finding.fault.as_ref().map(|(severity, _)| *severity);
            match (old, &new.fault) {
                (Err(reason), _) => return self.object_to(role, path, &unchecked(reason)),
                (Ok(old), Some((_, reason))) if severity(&new) > severity(&old) => {
                    return self.object_to(role, path, reason);
                }
                (Ok(old), _) if new.is_empty && !old.is_empty && severity(&old) != Some(Severity::Broken) => {
                    self.emptied = Some(path.clone());
                }
                (Ok(_), _) => {}
            }
        }
        self.warnings
            .extend(new.fault.map(|(_, reason)| role.blame(path, reason)));
        Ok(())
    }

    fn object_to(&mut self, role: Role, path: &FilePath, reason: &str) -> Result<(), Objection> {
        self.object(role.blame(path, reason).into())
    }

    fn object(&mut self, objection: Objection) -> Result<(), Objection> {
        if !self.is_forced {
            return Err(objection);
        }
        self.warnings
            .insert(0, naming_devices(objection.reason, &objection.devices));
        Ok(())
    }

    /// A trial for each way in which clients reach a template that may use a replaced file.
    async fn trials(&mut self) -> Vec<Trial> {
        let (names, faults) = (&self.naming.names, &self.naming.templates.faults);
        let included = Vec::from_iter(self.replaced.keys().filter(|path| faults.may_be_included(path)));
        let has_table = names.tables().any(|table| self.replaced.contains_key(table));
        let mut templates = Vec::from_iter(self.replaced.keys().cloned());
        if has_table || !included.is_empty() {
            templates.extend(self.stored_templates().await);
        }
        let (mut trials, mut seen) = (Vec::new(), BTreeSet::new());
        for template in templates.iter().filter(|template| seen.insert(*template)) {
            for (route, tables) in names.routes_to(template) {
                let is_direct = tables
                    .iter()
                    .chain([template])
                    .any(|path| self.replaced.contains_key(path));
                if tables.contains(template) || !is_direct && included.is_empty() {
                    continue;
                }
                // A file that is named after a device affects no other.
                let of_included = included.iter().map(|path| device_of(path)).collect::<Option<_>>();
                let only = device_of(template).map(|device| vec![device]);
                trials.push(Trial {
                    template: template.clone(),
                    tables,
                    route,
                    only: only.or(of_included.filter(|_| !is_direct)).unwrap_or_default(),
                    is_direct,
                    time: Duration::ZERO,
                });
            }
            if trials.len() > TRIALS_MAX {
                trials.truncate(TRIALS_MAX);
                self.warnings.push(format!(
                    "only {TRIALS_MAX} of the templates that may use the change were tried"
                ));
                break;
            }
        }
        trials
    }

    /// The files that a rule can render: first those that it names or that were rendered, then others that fit.
    async fn stored_templates(&self) -> Vec<FilePath> {
        let (names, faults) = (&self.naming.names, &self.naming.templates.faults);
        let mut templates = Vec::from_iter(names.named_templates());
        templates.extend(self.files.local(|state| faults.learned(state)));
        let (wanted, mut last) = (templates.len() + TRIALS_MAX + 1, String::new());
        for _ in 0..SEARCHED_MAX / SEARCHED_AT_ONCE {
            let page = self.files.local(|state| {
                let files = state.files_after(&last).take(SEARCHED_AT_ONCE);
                Vec::from_iter(files.map(|(path, _)| path.clone()))
            });
            let Some(end) = page.last().filter(|_| templates.len() < wanted) else {
                break;
            };
            last = end.as_str().to_owned();
            templates.extend(page.into_iter().filter(|path| names.may_render(path)));
            tokio::task::yield_now().await;
        }
        templates
    }
}

fn naming_devices(reason: String, devices: &str) -> String {
    match devices {
        "" => reason,
        devices => format!("{reason}; it affects {devices}"),
    }
}
