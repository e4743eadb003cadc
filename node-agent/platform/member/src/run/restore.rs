//! Prepares the restore that this member makes if it bootstraps its group.

use std::sync::Arc;

use backup::BootstrapArgs;
use operator_api::MemberConfig;
use operator_api::config::Deployment;
use replication::Node;

use crate::admin::Archived;
use crate::config::Setup;
use crate::health::{Origin, RestoreRequest};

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

/// Makes the node fetch its backup from an archive, if the configuration names one, and record what it restores.
pub(super) fn prepare(
    args: &BootstrapArgs,
    setup: &Setup,
    node: &Node,
    has_seeds: bool,
) -> anyhow::Result<(Option<Arc<Archived>>, Origin)> {
    let config = &setup.own;
    let request = RestoreRequest {
        expects_backup: args.expects_backup(config),
        selector: args.selector(config),
        archive: config
            .restore_archived
            .as_ref()
            .map(|from| backup::archive_id(&from.archive)),
    };
    let origin = Origin::open(&config.data_dir, request);
    let source = args.selection(config)?.zip(config.file_to_restore());
    let archived = source.map(|(mut selection, file)| {
        selection.set_group_keys(&setup.keys.of_backups());
        Arc::new(Archived::new(selection, file, has_seeds))
    });
    if let Some(archived) = &archived {
        node.fetch_backup_with(archived.clone());
    }
    let (source, record) = (archived.clone(), origin.clone());
    let drops_config = !setup.restores_config && config.deployment() == Deployment::Machine;
    node.note_restore_with(Arc::new(move |group, header| {
        let fetched = source.as_ref().and_then(|archived| archived.describe());
        let backup = fetched.unwrap_or_else(|| format!("a file with {}", backup::describe(header)));
        let lacks = if drops_config {
            ", without its configuration"
        } else {
            ""
        };
        record.note(group, &format!("{backup}{lacks}"), header)
    }));
    Ok((archived, origin))
}
