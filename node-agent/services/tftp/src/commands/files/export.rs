//! `quorate-agent files export`: downloads the group's files into a directory or a tar archive.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Component, Path, PathBuf};

use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use base::atomic::{FileMode, Fsync, StagedFile};
use operator_api::admin::FileInfo;

use super::{download, with_prefix};

/// The size of the name in a tar header.
const HEADER_NAME_BYTES: usize = 100;

/// Downloads the files whose names start with `prefix` to `target`. Each file is consistent, but the set is not a
/// snapshot. A file that is removed during the export is an error.
pub(super) async fn export(leader: &Leader, target: &Path, prefix: &str) -> anyhow::Result<()> {
    let mut files = with_prefix(leader, prefix).await?;
    base::progress::expect(files.iter().map(|file| file.size).sum());
    ensure!(
        !files.is_empty(),
        "the group has no file with the prefix `{prefix}`"
    );
    let mut left_out = Vec::new();
    if target.extension().is_some_and(|end| end == "tar") {
        into_archive(leader, target, &files).await?;
    } else {
        // The group can have both `a` and `a/b`, but a file system cannot.
        let directories = directories(&files);
        left_out.extend(files.extract_if(.., |file| directories.contains(&file.path)));
        for file in &files {
            let place = target.join(inside(&file.path)?);
            let directory = place.parent().unwrap_or(target);
            fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
            fetch(leader, file, &place).await?;
        }
    }
    let bytes: u64 = files.iter().map(|file| file.size).sum();
    writeln!(cli::output::stdout(), "{} files, {bytes} bytes", files.len())?;
    ensure!(
        left_out.is_empty(),
        "these files are left out, because a directory has the same name; download them with `files get`: {}",
        Vec::from_iter(left_out.iter().map(|file| base::printable(&file.path))).join(", ")
    );
    Ok(())
}

/// Downloads a file with its time. Only the owner may read what not every client may.
async fn fetch(leader: &Leader, file: &FileInfo, place: &Path) -> anyhow::Result<()> {
    let mode = mode_for(std::slice::from_ref(file));
    download(leader, (&file.path, None), (place, mode)).await?;
    if file.modified_unix_ms > 0 && place.is_file() {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(file.modified_unix_ms);
        let dated = fs::File::open(place).and_then(|written| written.set_modified(time));
        dated.with_context(|| format!("setting the time of {}", place.display()))?;
    }
    Ok(())
}

fn mode_for(files: &[FileInfo]) -> FileMode {
    if files.iter().any(|file| file.private) {
        FileMode::OwnerOnly
    } else {
        FileMode::Default
    }
}

/// The names of all directories that contain one of the files.
fn directories(files: &[FileInfo]) -> BTreeSet<String> {
    let mut directories = BTreeSet::new();
    for FileInfo { path, .. } in files {
        directories.extend(path.match_indices('/').map(|(end, _)| path[..end].to_owned()));
    }
    directories
}

async fn into_archive(leader: &Leader, target: &Path, files: &[FileInfo]) -> anyhow::Result<()> {
    let temporary = |end: &str| target.with_extension(format!("tar.{}.{end}", std::process::id()));
    let writing = || format!("writing {}", target.display());
    let (archive, out) = StagedFile::create(temporary("part"), mode_for(files)).with_context(writing)?;
    let download = StagedFile::at(temporary("file"));
    let mut builder = tar::Builder::new(out);
    for file in files {
        fetch(leader, file, download.path()).await?;
        append(&mut builder, download.path(), &inside(&file.path)?)
            .with_context(|| format!("adding {} to {}", base::printable(&file.path), target.display()))?;
    }
    builder
        .into_inner()
        .and_then(|out| out.sync_all())
        .with_context(writing)?;
    archive.commit(target, Fsync::IfSupported).with_context(writing)
}

/// Adds the file `content` as `name`.
fn append(builder: &mut tar::Builder<impl Write>, content: &Path, name: &Path) -> std::io::Result<()> {
    let bytes = name.as_os_str().as_encoded_bytes();
    if name.to_str().is_some() || bytes.len() < HEADER_NAME_BYTES {
        return builder.append_path_with_name(content, name);
    }
    // The library cuts a long name at its first byte that is no UTF-8, and fails if nothing is left. GNU's entry for
    // long names takes the place of the name in the next header.
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNULongName);
    header.set_size(bytes.len() as u64 + 1);
    header.set_mode(0o644);
    builder.append_data(&mut header, "@LongLink", [bytes, b"\0"].concat().as_slice())?;
    builder.append_path_with_name(content, "long-name")
}

/// Converts a file name that the group reported into a relative path that cannot escape the export directory.
fn inside(name: &str) -> anyhow::Result<PathBuf> {
    let path = PathBuf::from(OsString::from_vec(base::bytes::unescape(name)));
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
    fn long_name_that_is_no_utf8_is_read_back_from_the_archive() {
        let content = tempfile::NamedTempFile::new().unwrap();
        let name = PathBuf::from(OsString::from_vec([&[0xe9][..], &[b'a'; 110]].concat()));
        let mut builder = tar::Builder::new(Vec::new());
        append(&mut builder, content.path(), &name).unwrap();
        let bytes = builder.into_inner().unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let names = archive
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().into_owned());
        assert_eq!(Vec::from_iter(names), [name]);
    }

    #[test]
    fn names_stay_inside() {
        assert!(inside("a/b.cfg").is_ok());
        for name in ["", "/etc/passwd", "a/../../b", ".."] {
            assert!(inside(name).is_err(), "{name}");
        }
    }
}
