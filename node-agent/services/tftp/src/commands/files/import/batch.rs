//! Uploads new small files in tar archives, each of which costs the group about as many disk flushes as one file.

use std::fs::File;
use std::io::{self, Read as _};

use admin_client::ClientError;
use admin_client::leader::Leader;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Bytes;
use tftp_server::files::ImportedFile;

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
    if files.len() < FILES_MIN {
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
        .map(|batch| async move { anyhow::Ok((send(leader, batch.clone(), None).await?, batch)) });
    let (mut sent, mut failed) = (sent.buffer_unordered(ARCHIVES_AT_ONCE), Vec::new());
    while let Some((warnings, batch)) = sent.try_next().await? {
        match warnings {
            Some(warnings) => count_stored(&batch, warnings, imported),
            None => failed.extend(batch),
        }
    }
    Ok(failed)
}

/// Sends the files that the group has `refused` one by one as one change, and counts them. A table with a renamed
/// column and its template suit only each other.
pub(super) async fn retry_together(
    leader: &Leader,
    refused: Vec<(ImportedFile, String)>,
    source: Option<&'static str>,
    imported: &mut Imported,
) -> anyhow::Result<()> {
    let (files, reasons): (Vec<_>, Vec<_>) = refused.into_iter().unzip();
    if let Some(warnings) = send_together(leader, &files, source).await? {
        count_stored(&files, warnings, imported);
    } else {
        reasons
            .into_iter()
            .for_each(|reason| imported.count(FileOutcome::Failed(reason)));
    }
    Ok(())
}

/// Stores the files as one change, and returns the group's warnings; `None` if they are too large for that, or refused.
pub(in crate::commands::files) async fn send_together(
    leader: &Leader,
    files: &[ImportedFile],
    source: Option<&'static str>,
) -> anyhow::Result<Option<Vec<String>>> {
    match files.iter().map(|file| file.size + 2 * BLOCK_BYTES).sum() {
        1..=ARCHIVE_BYTES => send(leader, files.to_vec(), source).await,
        _ => Ok(None),
    }
}

fn count_stored(files: &[ImportedFile], mut warnings: Vec<String>, imported: &mut Imported) {
    for file in files {
        let warnings = std::mem::take(&mut warnings);
        imported.count(FileOutcome::Stored(file.path.to_string(), file.size, warnings));
    }
}

/// Returns the group's warnings; `None` if a file is unreadable, or the group refuses the archive.
async fn send(
    leader: &Leader,
    files: Vec<ImportedFile>,
    source: Option<&'static str>,
) -> anyhow::Result<Option<Vec<String>>> {
    let Ok(archive) = &base::blocking(move || pack(&files)).await? else {
        return Ok(None);
    };
    let sent = leader.ask(|client, _| async move { client.put_files(archive.clone(), source).await });
    let is_final = |error: &ClientError| !error.is_transient();
    match sent.await {
        Err(error) if error.downcast_ref().is_some_and(is_final) => Ok(None),
        sent => sent.map(Some),
    }
}

fn pack(files: &[ImportedFile]) -> io::Result<Bytes> {
    let (mut archive, mut bytes) = (tar::Builder::new(Vec::new()), Vec::new());
    for file in files {
        bytes.clear();
        let mut source = File::open(&file.source)?.take(file.size + 1);
        if source.read_to_end(&mut bytes)? as u64 != file.size {
            return Err(io::Error::other("the file has changed"));
        }
        let mut header = tar::Header::new_gnu();
        header.set_size(file.size);
        archive.append_data(&mut header, file.path.as_str(), &bytes[..])?;
    }
    Ok(archive.into_inner()?.into())
}
