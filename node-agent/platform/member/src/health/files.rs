//! What members tell each other about their own files, and the notices about a change of the configuration.

use std::collections::{BTreeMap, BTreeSet};

use operator_api::verdict::{Finding, Reason};
use serde::{Deserialize, Serialize};

use crate::health::Monitor;

/// What a member says about its own files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FilesReport {
    /// See [`crate::config::Comparison::votes`].
    pub votes: Vec<String>,
    notices: Vec<String>,
}

impl Monitor {
    /// Replaces the reasons for which this member's files are not in force, as far as they need no alarm.
    pub fn notice_files(&self, notices: Vec<String>) {
        let mut recent = self.0.recent.lock();
        for notice in notices.iter().filter(|notice| !recent.notices.contains(notice)) {
            tracing::info!("{notice}");
        }
        recent.notices = notices;
    }

    pub(super) fn files_report(&self) -> FilesReport {
        FilesReport {
            votes: self.0.observed.config.compared().found.votes.clone(),
            notices: self.0.recent.lock().notices.clone(),
        }
    }

    /// The notices of all members, of which this one is named `own`.
    pub(super) fn config_notices(&self, own: &str) -> Vec<Finding> {
        let mut reports =
            self.of_peers(|report| Some((report.member.name.clone(), report.files.notices.clone())));
        reports.push((own.to_owned(), self.0.recent.lock().notices.clone()));
        let mut names = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, notices) in reports {
            for notice in notices {
                names.entry(notice).or_default().insert(name.clone());
            }
        }
        let files = names.into_iter().map(|(notice, names)| {
            Reason::FilesDiffer.finding(format!("{}: {notice}", Vec::from_iter(names).join(", ")))
        });
        let trial = self.0.observed.config.trial().map(|(version, seconds)| {
            let problem =
                format!("version {version} of the configuration is being tried for another {seconds} s");
            Reason::ChangeOnTrial.finding(problem)
        });
        files.chain(trial).collect()
    }
}
