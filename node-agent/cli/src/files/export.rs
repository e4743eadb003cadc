//! `quorate-agent files export`: downloads the group's files into a directory or a tar archive.

use std::fs;
use std::path::{Component, Path};

use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use base::atomic::{FileMode, Fsync, StagedFile};
use operator_api::admin::FileInfo;

use super::{FILTERED, get_into_file};

/// The totals of an export.
#[derive(Debug, Default)]
pub(super) struct Exported {
    pub(super) files: usize,
    pub(super) bytes: u64,
}

/// Downloads the files whose names start with `prefix` to `target`. Each file is consistent, but the set is not a
/// snapshot. A file that is removed during the export is an error.
pub(super) async fn export(leader: &Leader, target: &Path, prefix: &str) -> anyhow::Result<Exported> {
    let (files, is_filtered) = leader
        .ask(|client, _| async move { client.files().await })
        .await?;
    ensure!(!is_filtered, "nothing is exported, because {FILTERED}");
    let files: Vec<_> = files
        .into_iter()
        .filter(|file| file.path.starts_with(prefix))
        .collect();
    ensure!(
        !files.is_empty(),
        "the group has no file with the prefix `{prefix}`"
    );
    if target.extension().is_some_and(|end| end == "tar") {
        into_archive(leader, target, &files).await?;
    } else {
        for file in &files {
            let place = target.join(inside(&file.path)?);
            let directory = place.parent().unwrap_or(target);
            // This fails if two names collide on disk, such as `a` and `a/b`.
            fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
            get_into_file(leader, &file.path, &place).await?;
        }
    }
    Ok(Exported {
        files: files.len(),
        bytes: files.iter().map(|file| file.size).sum(),
    })
}

async fn into_archive(leader: &Leader, target: &Path, files: &[FileInfo]) -> anyhow::Result<()> {
    let temporary = |end: &str| target.with_extension(format!("tar.{}.{end}", std::process::id()));
    let writing = || format!("writing {}", target.display());
    let (archive, out) = StagedFile::create(temporary("part"), FileMode::Default).with_context(writing)?;
    let download = StagedFile::at(temporary("file"));
    let mut builder = tar::Builder::new(out);
    for file in files {
        get_into_file(leader, &file.path, download.path()).await?;
        builder
            .append_path_with_name(download.path(), inside(&file.path)?)
            .with_context(writing)?;
    }
    builder
        .into_inner()
        .and_then(|out| out.sync_all())
        .with_context(writing)?;
    archive.commit(target, Fsync::IfSupported).with_context(writing)
}

/// Converts a file name that the group reported into a relative path that cannot escape the export directory.
fn inside(name: &str) -> anyhow::Result<&Path> {
    let path = Path::new(name);
    let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
    ensure!(
        is_inside && !name.is_empty(),
        "`{}` is not a valid file name",
        name.escape_debug()
    );
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_inside() {
        assert!(inside("a/b.cfg").is_ok());
        for name in ["", "/etc/passwd", "a/../../b", ".."] {
            assert!(inside(name).is_err(), "{name}");
        }
    }
}
