//! Prepares the restore that this member makes if it bootstraps its group.

use std::sync::Arc;

use backup::Selection;
use operator_api::MemberConfig;
use operator_api::config::{Deployment, OWN_ARCHIVE_VARIABLE};
use replication::Node;

use crate::admin::Archived;
use crate::config::Setup;
use crate::config::machine::RESTORE_IS_A_COMMAND;
use crate::health::{Origin, RestoreRequest};
use crate::staging::{self, Staged};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// The operator sets it; see [`Selection::own_place`].
    #[arg(long, env = OWN_ARCHIVE_VARIABLE, hide = true)]
    own_archive: Option<String>,
    /// Always refused, with the command to use instead.
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "", aliases = ["archive", "restore-without-config"])]
    #[arg(value_parser = |_: &str| Err::<String, _>(RESTORE_IS_A_COMMAND))]
    restore: Option<String>,
}

/// Logs what the restore options will not do.
pub(super) fn explain(config: &MemberConfig) {
    match (&config.restore_from, &config.restore_archived) {
        (None, _) => {}
        // These options are meant to stay.
        (_, Some(from)) if from.optional && config.restore_to.is_none() => {}
        _ if replication::has_trace_of_group(&config.data_dir) => tracing::warn!(
            "the restore options are ignored, because this member has data: a restore needs empty disks on all members"
        ),
        (_, None) => tracing::warn!("{}", backup::CREDENTIALS_OF_FILE),
        _ => {}
    }
}

impl Args {
    /// Tells the node where its backup comes from, and makes it record what it restores.
    pub(super) fn prepare(
        &self,
        setup: &Setup,
        node: &Node,
        staged: Option<Staged>,
    ) -> anyhow::Result<(Option<Arc<Archived>>, Origin)> {
        let config = &setup.own;
        let selection = Selection::of_member(config)?
            .filter(|_| staged.is_none())
            .map(|mut selection| {
                selection.own_place.clone_from(&self.own_archive);
                selection.set_group_keys(&setup.keys.of_backups());
                selection
            });
        let request = RestoreRequest {
            expects_backup: config.restore_from.is_some()
                && !selection.as_ref().is_some_and(Selection::may_be_empty),
            selector: backup::selector(config),
            archive: match &staged {
                Some(staged) => staged.archive.clone(),
                None => selection
                    .as_ref()
                    .map(|selection| backup::archive_id(&selection.from.archive)),
            },
        };
        let origin = Origin::open(&config.data_dir, request);
        let (data_dir, download) = (config.data_dir.clone(), selection.zip(config.file_to_restore()));
        match download.as_ref().map(|(_, file)| file.clone()) {
            Some(file) => node.discard_backup_with(move || backup::discard(&file)),
            None if staged.is_some() => node.discard_backup_with(move || staging::discard(&data_dir)),
            None => {}
        }
        let archived = download.map(|(selection, file)| Arc::new(Archived::new(selection, file)));
        let (fetched, record, staged) = (
            archived.clone(),
            origin.clone(),
            staged.and_then(|staged| staged.source),
        );
        let lacks = match !setup.restores_config && config.deployment() == Deployment::Machine {
            true => ", without its configuration",
            false => "",
        };
        node.note_restore_with(Arc::new(move |group, header| {
            let source = staged.clone().or_else(|| fetched.as_ref()?.describe());
            let backup = source.unwrap_or_else(|| format!("a file with {}", backup::describe(header)));
            record.note(group, &format!("{backup}{lacks}"), header)
        }));
        Ok((archived, origin))
    }
}
