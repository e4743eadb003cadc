//! `POST /v1/files`: stores the files of a small tar archive in one step.

use std::io::{self, Read as _};

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::TryStreamExt as _;
use member::admin::body::{drain, timed};
use member::admin::{Call, ErrorResponse, Outcome};
use operator_api::admin::StoredBatch;

use crate::routes::error::invalid;

/// Maximum size of an archive, which is held in memory. Each file takes at least 512 bytes of it.
const ARCHIVE_BYTES_MAX: usize = 4 << 20;

pub(super) async fn put_all(store: super::Store, call: Call, body: Body) -> Outcome<Response> {
    let broken = |error: io::Error| {
        let why = base::printable(&error.to_string());
        invalid(format!("the tar archive cannot be read: {why}"))
    };
    let (mut body, mut archive) = (timed(body), Vec::new());
    while let Some(chunk) = body.try_next().await.map_err(broken)? {
        archive.extend_from_slice(&chunk);
        if archive.len() > ARCHIVE_BYTES_MAX {
            drain(body).await;
            let why = "an archive may have at most 4 MiB";
            return Err(ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
    }
    let files = unpack(&archive).map_err(broken)?;
    for (name, _) in &files {
        call.audit_file(&format!("POST /v1/files: {name}"));
    }
    let warnings = store.put_all(files, call.query()?).await?;
    Ok(match warnings.is_empty() {
        true => StatusCode::NO_CONTENT.into_response(),
        false => axum::Json(StoredBatch { warnings }).into_response(),
    })
}

fn unpack(archive: &[u8]) -> io::Result<Vec<(String, Bytes)>> {
    // The library takes an archive that is cut between two files for a complete one. If these zeros are a file's
    // content instead of the end marker, that file is now incomplete.
    let archive = archive
        .strip_suffix(&[0; 1024])
        .ok_or_else(|| io::Error::other("it is compressed, or lacks its end"))?;
    let mut files = Vec::new();
    for entry in tar::Archive::new(archive).entries()? {
        let (mut entry, mut bytes) = (entry?, Vec::new());
        let name = base::bytes::escape(&entry.path_bytes()).into_owned();
        let kind = entry.header().entry_type();
        if kind.is_dir() || kind.is_pax_global_extensions() {
            continue;
        }
        // The library returns a sparse file of the pax format without its holes.
        let is_sparse = entry
            .pax_extensions()?
            .into_iter()
            .flatten()
            .any(|field| field.is_ok_and(|field| field.key_bytes().starts_with(b"GNU.sparse.")));
        if is_sparse || !kind.is_file() || entry.read_to_end(&mut bytes)? as u64 != entry.size() {
            return Err(io::Error::other(format!(
                "{name} is incomplete, sparse, or not a regular file"
            )));
        }
        files.push((name, bytes.into()));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_that_is_cut_or_has_a_link_is_refused_whole() {
        let pack = |kind| {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.set_entry_type(kind);
            header.set_size(2048);
            archive.append_data(&mut header, "a", &[0; 2048][..]).unwrap();
            archive.into_inner().unwrap()
        };
        let whole = pack(tar::EntryType::Regular);
        assert_eq!(unpack(&whole).unwrap(), [("a".to_owned(), vec![0; 2048].into())]);
        for broken in [
            &[],
            &whole[..2048],
            &whole[..2560],
            &pack(tar::EntryType::Symlink)[..],
        ] {
            unpack(broken).unwrap_err();
        }
    }

    #[test]
    fn sparse_file_of_the_pax_format_is_refused() {
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
        archive
            .append_pax_extensions([("GNU.sparse.size", &b"4096"[..])])
            .unwrap();
        header.set_size(1);
        archive.append_data(&mut header, "a", &b"x"[..]).unwrap();
        let error = unpack(&archive.into_inner().unwrap()).unwrap_err();
        assert!(error.to_string().contains("sparse"), "{error}");
    }
}
