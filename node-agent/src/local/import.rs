//! `--tftp-root`: brings the files of a directory into the group when it starts.
//!
//! The directory is also a source in the members' configuration, which follows its changes from then on. Only files that
//! came from it are changed. So a restart neither undoes an upload, nor serves files that were deleted from the directory.

use std::path::PathBuf;

use admin_client::leader::Leader;
use operator_api::config::LOCAL_ROOT;

use crate::files::import;
pub(crate) use crate::files::import::Imported;

/// Makes the files that came from `--tftp-root` the same as those in `root`.
pub(crate) async fn import(leader: Leader, root: PathBuf) -> anyhow::Result<Imported> {
    import::import(&leader, &root, Some(LOCAL_ROOT)).await
}
