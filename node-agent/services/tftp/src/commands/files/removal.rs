//! `quorate-agent files rm`: removes files by name or by prefix.

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{bail, ensure};

use super::{remove, with_prefix};

/// Removes the files `names`. A missing file is an error, but does not keep the others from being removed.
pub(super) async fn remove_named(leader: &Leader, names: &[String]) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for name in names {
        match remove(leader, name, None).await {
            Err(error) if is_not_found(&error) => missing.push(error),
            removed => removed?,
        }
    }
    match (missing.len(), missing.into_iter().next()) {
        (_, None) => Ok(()),
        (1, Some(error)) => Err(error),
        (count, Some(first)) => bail!("{count} of the files do not exist; {first:#}"),
    }
}

/// Removes the files whose names start with `prefix`, and returns their number.
pub(super) async fn remove_prefix(leader: &Leader, prefix: &str) -> anyhow::Result<usize> {
    let files = with_prefix(leader, prefix).await?;
    ensure!(
        !files.is_empty(),
        "the group has no file with the prefix `{prefix}`"
    );
    for file in &files {
        match remove(leader, &file.path, None).await {
            // Another client or a source has removed it since the listing.
            Err(error) if is_not_found(&error) => {}
            removed => removed?,
        }
    }
    Ok(files.len())
}

fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(ClientError::is_not_found)
}
