//! `/v1/backup`: streams a backup of this member's state as one file. Also accepts such a file, from which this member
//! restores a new group.

use std::io::{self, ErrorKind};

use admin_client::endpoints;
use axum::body::{Body, Bytes};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::atomic::Fsync;
use base::blocking;
use futures::StreamExt;
use futures::stream::BoxStream;
use replication::{BackupError, STATE_BYTES_MAX};
use serde::Deserialize;

use super::body::{ByteStream, drain, timed};
use operator_api::admin::RecordBackup;
use operator_api::verdict::{ContinuousStatus, GroupOrigin};

use super::routes::{Call, Handlers};
use super::{Admin, ErrorResponse, Outcome};

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add_raw(endpoints::BACKUP, backup);
    handlers.add_raw(endpoints::UPLOAD_BACKUP, receive);
    handlers.add(endpoints::RECORD_BACKUP, record);
    handlers.add(endpoints::CONTINUOUS_BACKUP, continuous);
    handlers.add(endpoints::BACKUP_KEYS, keys);
    handlers.add(endpoints::ORIGIN, origin);
    handlers.add(endpoints::RESTORED_ELSEWHERE, restored_elsewhere);
}

async fn continuous(call: Call, (): ()) -> Outcome<Option<ContinuousStatus>> {
    let monitor = call.admin.monitor.as_ref();
    Ok(monitor.and_then(|monitor| monitor.backups().continuous().borrow().clone()))
}

/// Only a member that holds the group's data responds: any other may not know its format or its former secrets.
async fn keys(Call { admin, .. }: Call, (): ()) -> Outcome<operator_api::config::GroupKeys> {
    let live = admin
        .config
        .as_ref()
        .filter(|_| admin.monitor.is_some() && admin.control.status().applied_index > 0);
    let is_outside = || {
        ErrorResponse::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "this is no member of a group yet",
        )
    };
    Ok(live.ok_or_else(is_outside)?.backup_keys())
}

async fn origin(call: Call, (): ()) -> Outcome<Option<GroupOrigin>> {
    Ok(call
        .admin
        .monitor
        .as_ref()
        .and_then(crate::health::Monitor::origin))
}

async fn restored_elsewhere(call: Call, query: endpoints::ArchiveQuery) -> Outcome<Option<u64>> {
    let monitor = call.admin.monitor.as_ref();
    Ok(monitor.and_then(|monitor| monitor.restored_elsewhere(&query.archive)))
}

async fn record(Call { admin, .. }: Call, noted: RecordBackup) -> Outcome<()> {
    let is_cache = || {
        ErrorResponse::new(
            StatusCode::CONFLICT,
            "an edge cache keeps no record of backups: ask a member",
        )
    };
    admin
        .monitor
        .as_ref()
        .ok_or_else(is_cache)?
        .backups()
        .note(noted)
        .await;
    Ok(())
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Parameters {
    /// Minimum log index that the backup must include. A caller passes the leader's commit index to get every
    /// acknowledged write.
    #[serde(default)]
    at_least: u64,
    /// Whether the caller fetches the content of a TFTP group's files separately, from `/v1/content`.
    #[serde(default)]
    content_apart: bool,
}

async fn backup(call: Call, _: Body) -> Outcome<Response> {
    let Parameters {
        at_least,
        content_apart,
    } = call.query()?;
    let admin = call.admin;
    if admin.service.has_files() && !content_apart {
        return Err(ErrorResponse::new(
            StatusCode::CONFLICT,
            format!(
                "a backup of a {} group needs an archive, because its files are kept outside the replicated state: use \
                 `quorate-agent backup --archive`, or a QuorateBackup",
                admin.service
            ),
        ));
    }
    let backup = admin.control.backup(admin.service, at_least).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, backup.length().to_string()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Body::from_stream(backup::stream_of(backup))).into_response())
}

/// Receives the backup from which this member will restore its group. It is validated and on disk before the response
/// is sent. A later upload replaces an earlier one.
async fn receive(Call { admin, .. }: Call, body: Body) -> Outcome<Response> {
    let mut body = timed(body);
    let outcome = admin.keep_sent_backup(&mut body).await;
    if outcome.is_err() {
        drain(body).await;
    }
    outcome.map(|()| StatusCode::NO_CONTENT.into_response())
}

impl Admin {
    async fn keep_sent_backup(&self, body: &mut ByteStream) -> Outcome<()> {
        let refuse = |reason: &str| Err(ErrorResponse::new(StatusCode::CONFLICT, reason));
        let Some(file) = &self.sent_backup else {
            return refuse(
                "this member accepts no backup upload, because its configuration has no acceptsBackup",
            );
        };
        if self.control.status().node_id.is_some() {
            return refuse(
                "this member is in a group already: a backup can only be restored into a new group",
            );
        }
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::UnexpectedEof => ErrorResponse::new(StatusCode::BAD_REQUEST, error.to_string()),
            ErrorKind::InvalidInput => ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
            _ => ErrorResponse::new(
                StatusCode::INSUFFICIENT_STORAGE,
                format!("{} cannot be written: {error}", file.display()),
            ),
        };
        let staged = backup::stage(file, limited(body)).await.map_err(failed)?;
        let (to, service) = (file.clone(), self.service.name());
        let committed = blocking(move || {
            // The time is 0, because this read only validates the file. The bootstrap reads it again.
            let checked =
                backup::read(staged.path(), 0).and_then(|backup| backup.header.check_service(service));
            checked.map(|()| staged.commit(&to, Fsync::IfSupported))
        });
        let invalid =
            |error: BackupError| ErrorResponse::new(StatusCode::UNPROCESSABLE_ENTITY, error.to_string());
        committed.await.map_err(failed)?.map_err(invalid)?.map_err(failed)
    }

    /// Refuses to bootstrap a group that must be restored from a backup, until one has been uploaded.
    pub(super) fn expect_sent_backup(&self) -> Outcome<()> {
        let lacks = self.sent_backup.as_ref().is_some_and(|file| !file.exists());
        if lacks && self.control.status().node_id.is_none() {
            return Err(ErrorResponse::new(
                StatusCode::CONFLICT,
                "no backup was sent yet: `kubectl quorate restore NAME FILE` sends it",
            ));
        }
        Ok(())
    }

    /// Removes the uploaded backup after the group was restored from it.
    #[expect(
        clippy::disallowed_methods,
        reason = "the sender has the original, and the group its data"
    )]
    pub(super) fn forget_sent_backup(&self) {
        if let Some(file) = &self.sent_backup {
            std::fs::remove_file(file).ok();
        }
    }
}

/// Ends the body with `InvalidInput` if it is too large for a backup, and with `UnexpectedEof` if it breaks off.
fn limited(body: &mut ByteStream) -> BoxStream<'_, io::Result<Bytes>> {
    let mut bytes = 0;
    let counted = body.map(move |chunk| {
        let truncated = |error| format!("the request body was truncated: {error}");
        let chunk = chunk.map_err(|error| io::Error::new(ErrorKind::UnexpectedEof, truncated(error)))?;
        bytes += chunk.len() as u64;
        let too_large = || format!("an uploaded backup must have at most {STATE_BYTES_MAX} bytes");
        (bytes <= STATE_BYTES_MAX)
            .then_some(chunk)
            .ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, too_large()))
    });
    counted.boxed()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use axum::Router;
    use axum::http::Request;
    use operator_api::ServiceKind;
    use replication::BackupHeader;
    use replication::TakenBackup;
    use tower::ServiceExt;
    use uuid::Uuid;

    use super::super::fake::{Setup, TOKEN};
    use super::super::router;
    use super::*;

    fn backup(service: &str) -> Bytes {
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            service: service.to_owned(),
            group_id: Uuid::from_u128(7),
            member: "kv-0".to_owned(),
            index: 9,
            unix_ms: 5,
            secret: None,
        };
        let taken = TakenBackup::new(&header, Box::new(|to| to.write_all(b"state"))).unwrap();
        let mut bytes = Vec::new();
        taken.write(&mut bytes).unwrap();
        bytes.into()
    }

    /// Builds the routes of a member that has no group yet (`is_new`) or has one. `file` receives an uploaded backup.
    fn member(is_new: bool, file: Option<&Path>) -> Router {
        let mut setup = Setup::new(true, "127.0.0.1:9411", "127.0.0.1:9412");
        if is_new {
            (setup.status.node_id, setup.status.ready) = (None, false);
        }
        let (mut admin, ..) = setup.admin();
        admin.service = ServiceKind::Kv;
        admin.sent_backup = file.map(Path::to_owned);
        router(admin)
    }

    async fn ask(member: &Router, method: &str, path: &str, body: Bytes) -> (StatusCode, String) {
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", "application/json");
        let request = request.body(Body::from(body)).unwrap();
        let response = member.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    async fn bootstrap(member: &Router) -> (StatusCode, String) {
        let body = format!(r#"{{"groupId":"{}"}}"#, Uuid::from_u128(8));
        ask(member, "POST", "/v1/membership/initialize", body.into()).await
    }

    #[tokio::test]
    async fn group_is_founded_after_its_backup_was_sent_and_not_before() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sent.backup");
        let new = member(true, Some(&file));
        let (status, said) = bootstrap(&new).await;
        assert_eq!(status, StatusCode::CONFLICT);
        assert!(said.contains("no backup was sent yet"), "{said}");
        let sent = ask(&new, "PUT", "/v1/backup", backup("kv")).await;
        assert_eq!(sent, (StatusCode::NO_CONTENT, String::new()));
        assert_eq!(std::fs::read(&file).unwrap(), backup("kv"));
        assert_eq!(bootstrap(&new).await.0, StatusCode::OK);
        assert!(!file.exists(), "the group has it");
    }

    #[tokio::test]
    async fn what_is_no_backup_for_this_member_is_refused_and_not_kept() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sent.backup");
        let (new, old) = (member(true, Some(&file)), member(false, Some(&file)));
        let mut damaged = backup("kv").to_vec();
        damaged[30] ^= 1;
        for (member, body, why) in [
            (&new, damaged.into(), "the backup is damaged"),
            (&new, backup("adc"), "from a adc group"),
            (&old, backup("kv"), "in a group already"),
            (&member(true, None), backup("kv"), "has no acceptsBackup"),
        ] {
            let (status, said) = ask(member, "PUT", "/v1/backup", body).await;
            assert!(status.is_client_error() && said.contains(why), "{status} {said}");
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "{why}");
        }
        // A member that is in a group needs no backup.
        assert_eq!(bootstrap(&old).await.0, StatusCode::OK);
    }
}
