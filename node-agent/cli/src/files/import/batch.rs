//! Uploads new small files in tar archives, each of which costs the group about as many disk flushes as one file.

use std::fs::File;
use std::io::{self, Read as _};

use admin_client::ClientError;
use admin_client::leader::Leader;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Bytes;
use tftp::files::ImportedFile;

use super::{FileOutcome, Imported};

/// Larger files are uploaded one by one.
pub(super) const FILE_BYTES_MAX: u64 = 256 << 10;
/// Fewer files are too, because an archive makes the members flush their whole file system.
const FILES_MIN: usize = 16;
/// An archive takes no further file beyond this size, and so stays below the group's limit of 4 MiB.
const ARCHIVE_BYTES: u64 = 3 << 20;
const ARCHIVES_AT_ONCE: usize = 2;
/// The unit of headers and padding in an archive.
const BLOCK_BYTES: u64 = 512;

/// Returns the files of the archives that failed. Uploading those one by one names the faulty file, and stores the rest.
pub(super) async fn upload(
    leader: &Leader,
    files: Vec<ImportedFile>,
    imported: &mut Imported,
) -> anyhow::Result<Vec<ImportedFile>> {
    // An older leader refuses even an empty archive.
    if files.len() < FILES_MIN || !send(leader, Vec::new()).await? {
        return Ok(files);
    }
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for file in files {
        if bytes >= ARCHIVE_BYTES {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        // A name that does not fit into the header's 100 bytes takes a header and blocks of its own.
        let name = Some(file.path.as_str().len() as u64).filter(|length| *length >= 100);
        bytes += BLOCK_BYTES
            + file.size.next_multiple_of(BLOCK_BYTES)
            + name.map_or(0, |length| length + 2 * BLOCK_BYTES);
        batch.push(file);
    }
    batches.push(batch);
    let sent = stream::iter(batches)
        .map(|batch| async move { anyhow::Ok((send(leader, batch.clone()).await?, batch)) });
    let (mut sent, mut failed) = (sent.buffer_unordered(ARCHIVES_AT_ONCE), Vec::new());
    while let Some((is_stored, batch)) = sent.try_next().await? {
        match is_stored {
            true => batch
                .iter()
                .for_each(|file| imported.count(FileOutcome::Stored(file.size))),
            false => failed.extend(batch),
        }
    }
    Ok(failed)
}

/// Returns false if a file is unreadable, or the group refuses the archive.
async fn send(leader: &Leader, files: Vec<ImportedFile>) -> anyhow::Result<bool> {
    let Ok(archive) = &base::blocking(move || pack(&files)).await? else {
        return Ok(false);
    };
    match leader
        .ask(|client, _| async move { client.put_files(archive.clone()).await })
        .await
    {
        Err(error)
            if error
                .downcast_ref::<ClientError>()
                .is_some_and(|error| !error.is_transient()) =>
        {
            Ok(false)
        }
        sent => sent.map(|()| true),
    }
}

fn pack(files: &[ImportedFile]) -> io::Result<Bytes> {
    let (mut archive, mut bytes) = (tar::Builder::new(Vec::new()), Vec::new());
    for file in files {
        bytes.clear();
        if File::open(&file.source)?
            .take(file.size + 1)
            .read_to_end(&mut bytes)? as u64
            != file.size
        {
            return Err(io::Error::other("the file has changed"));
        }
        let mut header = tar::Header::new_gnu();
        header.set_size(file.size);
        archive.append_data(&mut header, file.path.as_str(), &bytes[..])?;
    }
    Ok(archive.into_inner()?.into())
}
