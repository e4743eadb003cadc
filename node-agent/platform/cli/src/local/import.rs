//! `--tftp-root`: imports a directory into the group at startup.
//!
//! The members also have the directory as a sync source in their configuration, so they watch it from then on. The
//! import changes only files that came from the directory. So a restart does not undo a manual upload, but does remove
//! files that were deleted from the directory.

use std::path::PathBuf;

use admin_client::leader::Leader;

/// Synchronizes the files that came from `--tftp-root` with the directory `root`. Returns a summary for the user.
#[cfg(feature = "tftp")]
pub(crate) async fn import(leader: Leader, root: PathBuf) -> anyhow::Result<String> {
    let source = Some(operator_api::config::LOCAL_ROOT);
    let imported = tftp::commands::files::import::import(&leader, &root, source).await?;
    Ok(imported.summary(&root))
}

#[cfg(not(feature = "tftp"))]
pub(crate) async fn import(_: Leader, _: PathBuf) -> anyhow::Result<String> {
    anyhow::bail!(operator_api::ServiceKind::Tftp.missing_feature())
}
