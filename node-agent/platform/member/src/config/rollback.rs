//! Automatic rollback of a change that locks clients out, or that was only to be tried. The condition is a part of the
//! version, so that any leader carries it out.

use anyhow::ensure;
use operator_api::admin::config::{ApplyConfig, EditConfig, Writer};
use operator_api::config::Document;

use crate::config::change::ChangeError;
use crate::config::live::LiveConfig;
use crate::config::version::{Rollback, Version};

/// The options that can make the probes fail. Failed probes roll back only these, because an unrelated outage must not
/// remove an access rule or a source.
const PROBED_OPTIONS: [&str; 3] = ["addresses", "virtualMac", "service.proxyDhcp"];
/// How long failed probes are blamed on a change, in milliseconds.
const WATCH_MS: u64 = 20_000;
/// How long an automatic rollback stays a finding, in milliseconds.
const REPORT_MS: u64 = 600_000;

const HEALTH_PART: &str = "rollback";

impl LiveConfig {
    /// The condition of the version that an edit makes. During a trial, only the members' files may change a document of
    /// theirs, so that the revocation of a token need not wait.
    pub(super) fn rollback_after(
        &self,
        current: Rollback,
        changed: &[String],
        edit: &EditConfig,
    ) -> anyhow::Result<Rollback> {
        if let Rollback::UnlessConfirmed { .. } = current {
            ensure!(
                edit.writer == Writer::File && !edit.take_over,
                "an earlier change is being tried: run `quorate-agent config confirm` first, or wait for its rollback"
            );
            return Ok(current);
        }
        self.rollback_for(current, changed, edit.try_seconds, false)
    }

    /// Whether `changed` has none of the options that version `tried` changed. False if that version cannot be read.
    fn leaves_alone(&self, changed: &[String], tried: u64) -> bool {
        self.version(tried)
            .is_ok_and(|tried| !tried.changed.iter().any(|option| changed.contains(option)))
    }

    /// The condition of a version that changes `changed`. A pending rollback of other options stays pending.
    pub(super) fn rollback_for(
        &self,
        current: Rollback,
        changed: &[String],
        try_seconds: Option<u32>,
        is_managed: bool,
    ) -> anyhow::Result<Rollback> {
        if matches!(current, Rollback::UnlessConfirmed { to, .. } if self.leaves_alone(changed, to + 1)) {
            return Ok(current);
        }
        let to = self.node().config().borrow().version();
        if let Some(seconds) = try_seconds {
            return Ok(Rollback::UnlessConfirmed {
                to,
                at_ms: self.node().wall_ms() + u64::from(seconds) * 1000,
            });
        }
        let is_probed = changed
            .iter()
            .any(|option| PROBED_OPTIONS.contains(&option.as_str()));
        Ok(match current {
            Rollback::IfProbesFail { until_ms, .. } if !is_probed && self.node().wall_ms() < until_ms => {
                current
            }
            _ if is_probed && !is_managed && !self.0.state.borrow().has_outage => Rollback::IfProbesFail {
                to,
                until_ms: self.node().wall_ms() + WATCH_MS,
            },
            _ => Rollback::No,
        })
    }

    /// On the leader: keeps the change that is being tried. Returns the group's version.
    pub async fn confirm(&self) -> Result<u64, ChangeError> {
        let confirmed = self.amend("confirmed".to_owned(), |_, next| {
            ensure!(
                !matches!(next.rollback, Rollback::Done { .. }),
                "it is too late: {}",
                next.comment
            );
            ensure!(
                next.rollback != Rollback::No,
                "no change is being tried, and no edit of the files is held: see `quorate-agent config history`"
            );
            next.rollback = Rollback::Confirmed;
            Ok(())
        });
        Ok(confirmed.await?.version)
    }

    /// The version that is being tried, and the seconds until its rollback.
    pub fn trial(&self) -> Option<(u64, u64)> {
        let Rollback::UnlessConfirmed { to, at_ms } = self.in_force().1.rollback else {
            return None;
        };
        Some((to + 1, at_ms.saturating_sub(self.node().wall_ms()) / 1000))
    }

    /// Whether `option` may be rolled back, in the version in force or in the one that is being put into force.
    pub fn is_tried(&self, option: &str) -> bool {
        let is_tried_in = |version: &Version| match version.rollback {
            Rollback::UnlessConfirmed { to, .. } => {
                let tried = self.version(to + 1).unwrap_or_default();
                not_changed_since(&tried, version)
                    .iter()
                    .any(|tried| tried == option)
            }
            _ => false,
        };
        let newest = self.node().config().borrow().version();
        is_tried_in(&self.in_force().1) || is_tried_in(&self.version(newest).unwrap_or_default())
    }

    /// Notes whether clients are locked out now. A change that is made then is not blamed for it.
    pub fn note_outage(&self, has_outage: bool) {
        self.0.state.send_modify(|state| state.has_outage = has_outage);
    }

    /// Rolls back if that is due, and reports a recent rollback. `outage` says why clients have been locked out for a
    /// few seconds.
    pub async fn roll_back_if_due(&self, outage: Option<&str>) -> Result<(), ChangeError> {
        let (number, version) = self.in_force();
        match version.rollback {
            Rollback::Done { at_ms } if self.node().wall_ms() < at_ms + REPORT_MS => {
                self.node().health().trouble(HEALTH_PART, &version.comment)
            }
            _ => self.node().health().well(HEALTH_PART),
        }
        let (to, why, is_whole) = match (version.rollback, outage) {
            (Rollback::UnlessConfirmed { to, at_ms }, _) if self.node().wall_ms() >= at_ms => {
                (to, "it was not confirmed in time", true)
            }
            (Rollback::UnlessConfirmed { to, .. }, Some(why)) => (to, why, true),
            (Rollback::IfProbesFail { to, until_ms }, Some(why)) if self.node().wall_ms() < until_ms => {
                (to, why, false)
            }
            _ => return Ok(()),
        };
        let mut comment = format!("version {} of the configuration was rolled back: {why}", to + 1);
        comment.truncate(comment.floor_char_boundary(ApplyConfig::COMMENT_BYTES_MAX));
        let at_ms = self.node().wall_ms();
        let prepare = move |live: &Self, next: &mut Version| {
            let ((config, owners), tried) = (live.or_own_files(&live.version(to)?)?, live.version(to + 1)?);
            let mut options = not_changed_since(&tried, next);
            // A certificate is in no document, and stays.
            options.retain(|option| {
                Document::of(option).is_some() && (is_whole || PROBED_OPTIONS.contains(&option.as_str()))
            });
            if let Some(kept) = next.config.as_mut() {
                options.iter().for_each(|option| kept.copy(option, &config));
                for document in Document::ALL {
                    // A takeover ends with the change for which it was made.
                    let is_undone = !kept.changes(&config).iter().any(|option| document.has(option));
                    if is_undone && (is_whole || options.iter().any(|option| document.has(option))) {
                        next.owners.copy(document, &owners, &config);
                    }
                }
            }
            next.rollback = Rollback::Done { at_ms };
            Ok(())
        };
        self.commit(Some(number), comment, prepare).await.map(drop)
    }
}

/// The options that the version `tried` changed, and that `now` still has from that change.
fn not_changed_since(tried: &Version, now: &Version) -> Vec<String> {
    let value = |version: &Version, option: &str| version.config.as_ref().map(|config| config.only(option));
    let mut options = tried.changed.clone();
    options.retain(|option| value(tried, option) == value(now, option));
    options
}
