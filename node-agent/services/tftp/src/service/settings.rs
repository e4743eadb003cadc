//! Compiles the TFTP options that may change while the member runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use member::config::{Effective, Reconfigure};
use member::service::Inputs;
use operator_api::config::{ServiceSettings, TftpSettings};
use replication::Health;
use tftp_server::files::{FileLimits, Files};
use tftp_server::requests::LiveSettings;
use tftp_server::rules::{UploadRule, Uploads};
use tokio::sync::watch;

use super::naming;
use crate::sources::{Source, Sources};

/// The key of the alarm about flawed options in the member's health.
const HEALTH_PART: &str = "tftp options";

pub(super) fn of(effective: &Effective) -> anyhow::Result<&TftpSettings> {
    match &effective.config.service {
        ServiceSettings::Tftp(tftp) => Ok(tftp),
        other => Err(anyhow!("field service.kind cannot change to {}", other.kind())),
    }
}

/// Returns the function that passes a changed configuration to the server, its files and its sources.
pub(super) fn reconfigure(
    settings: watch::Sender<Arc<LiveSettings>>,
    files: Files,
    running: Sources,
    health: Health,
) -> Reconfigure {
    Arc::new(move |effective| {
        let (live, sources) = (live(Inputs::all(effective))?, sources(effective, false)?);
        let tftp = of(effective)?;
        match tftp.flaw() {
            Some(flaw) => health.trouble(HEALTH_PART, flaw),
            None => health.well(HEALTH_PART),
        }
        files.set_limits(file_limits(tftp));
        live.naming.restrict_caches(&files);
        settings.send_replace(Arc::new(live));
        running.set(sources);
        Ok(())
    })
}

pub(super) fn live(inputs: Inputs<'_>) -> anyhow::Result<LiveSettings> {
    let tftp = of(inputs.effective)?;
    let mut naming = naming::naming(
        tftp,
        inputs.get("service.mapFile", tftp.map_file.as_ref()),
        inputs.get("service.usersFile", tftp.users_file.as_ref()),
    )?;
    for (prefix, guard) in inputs.effective.guards()? {
        let rules = of(&guard)?;
        let input =
            |option, path: &Option<std::path::PathBuf>| path.as_ref().map(|path| guard.input(option, path));
        let map_file = input("service.mapFile", &rules.map_file);
        let users = input("service.usersFile", &rules.users_file);
        naming = naming.with_guard(prefix, naming::naming(rules, map_file, users)?);
    }
    Ok(LiveSettings {
        declared: tftp.clone(),
        naming: Arc::new(naming),
        uploads: uploads(tftp)?,
    })
}

pub(super) const fn file_limits(tftp: &TftpSettings) -> FileLimits {
    FileLimits {
        files_max: tftp.limits.files_max,
        content_bytes_max: tftp.limits.content_bytes_max.0,
    }
}

/// A running member does not set `checks_ca`, so that a missing `caFile` stops only its source.
pub(super) fn sources(effective: &Effective, checks_ca: bool) -> anyhow::Result<BTreeMap<String, Source>> {
    let sources = of(effective)?.sources.iter().map(|configured| {
        let name = configured.name().to_owned();
        let source =
            Source::new(configured, &effective.config, checks_ca).context(format!("source {name}"))?;
        Ok((name, source))
    });
    sources.collect()
}

fn uploads(tftp: &TftpSettings) -> anyhow::Result<Uploads> {
    let rules = tftp.uploads.iter().map(|rule| {
        Ok(UploadRule {
            prefix: rule.prefix.clone(),
            overwrite: rule.overwrite,
            from: naming::networks(&rule.from).context("tftp option uploads")?,
            leader_only: rule.leader_only,
        })
    });
    Ok(Uploads {
        rules: rules.collect::<anyhow::Result<_>>()?,
        bytes_max: tftp.limits.upload_bytes_max.0,
    })
}
