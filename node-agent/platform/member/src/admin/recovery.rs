//! `/v1/recovery`: reports what this member holds, and starts disaster recovery from it.

use admin_client::endpoints;
use axum::http::StatusCode;
use operator_api::admin::{Holdings, LogEnd, Recover};

use super::membership::group_id;
use super::routes::{Call, Handlers};
use super::{ErrorResponse, Outcome};

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::HOLDINGS, holdings);
    handlers.add(endpoints::CHECK_ARCHIVE, compare_with_archive);
    handlers.add(endpoints::RECOVER, recover);
}

async fn holdings(Call { admin, .. }: Call, (): ()) -> Outcome<Holdings> {
    let replication::LogEnd { term, leader, index } = admin.control.log_end();
    let mut missing_files = admin
        .missing_files
        .as_ref()
        .map_or_else(Vec::new, |missing| missing());
    let missing_files_count = missing_files.len();
    missing_files.truncate(Holdings::MISSING_FILES_MAX);
    Ok(Holdings {
        log_end: LogEnd {
            term,
            leader_id: leader,
            index,
        },
        missing_files_count,
        missing_files,
    })
}

/// Counts the archive of continuous backup as a survivor: fails unless this member's log reaches as far.
async fn compare_with_archive(Call { admin, .. }: Call, (): ()) -> Outcome<()> {
    let options = admin.config.as_ref().and_then(|live| {
        let mut options = live.effective().config.continuous_backup.clone()?;
        options.archive.group_keys = live.keys().of_backups();
        Some(options)
    });
    let Some((options, group)) = options.zip(admin.control.status().group_id) else {
        return Ok(());
    };
    let (own, place) = (admin.control.log_end().index, &options.archive.place);
    let why = match backup::last_archived_index(&options.archive, group).await {
        Ok(archived) if archived <= own => return Ok(()),
        Ok(archived) => format!(
            "the archive {place} reaches log index {archived}, and this member only {own}: a restore from it loses less"
        ),
        Err(error) => format!("the archive {place} may have later changes than this member: {error:#}"),
    };
    Err(ErrorResponse::new(StatusCode::CONFLICT, why))
}

/// Responds before the member restarts; its status then shows the new group.
async fn recover(call: Call, body: Recover) -> Outcome<()> {
    Ok(call.admin.control.recover(group_id(&body.group_id)?)?)
}
