//! Which files a caller may see.
//!
//! A member has no rules for a moment during each change of the configuration, also after it has admitted a request.
//! That is no denial: the request waits for a [`FileView`], or fails.

use futures::FutureExt as _;
use serde_json::Value;

use super::{Admin, Outcome, Reader};

/// What one version of the access rules permits one caller.
pub enum FileView {
    /// The caller has a token, or the group has no access rules.
    All,
    /// The paths for which the service would send the caller exactly that file, or say that it does not exist.
    Only(Box<dyn Fn(&str) -> bool + Send + Sync>),
}

impl FileView {
    pub(super) const fn is_restricted(&self) -> bool {
        matches!(self, Self::Only(_))
    }

    pub(super) fn shows(&self, path: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(is_public) => is_public(path),
        }
    }

    /// Redacts each `file` field of the service's status that names a file which the caller may not read.
    pub(super) fn redact(&self, detail: &mut Value) {
        if let Some(Value::String(path)) = detail.get_mut("file")
            && !self.shows(path)
        {
            "(needs the token)".clone_into(path);
        }
        match detail {
            Value::Array(rows) => rows.iter_mut().for_each(|row| self.redact(row)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.redact(field)),
            _ => {}
        }
    }
}

impl Admin {
    /// Fails with status 503 if the caller needs the rules, and they do not come into force in time.
    pub(super) async fn view(&self, reader: Reader) -> Outcome<FileView> {
        let (Reader::Anonymous(client), Some(files)) = (reader, &self.files) else {
            return Ok(FileView::All);
        };
        Ok(files.view(client).await?)
    }

    /// The status must respond at once, above all on a member without rules. It then names no file.
    pub(super) fn status_view(&self, reader: Reader) -> FileView {
        let view = self.view(reader).now_or_never().and_then(Result::ok);
        view.unwrap_or_else(|| FileView::Only(Box::new(|_| false)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::{Body, to_bytes};
    use axum::http::{Request, StatusCode};
    use axum::response::Response;
    use serde_json::json;
    use tower::ServiceExt as _;

    use super::*;
    use crate::admin::fake::Setup;
    use tftp::routes::FileError;

    fn restricted() -> FileView {
        FileView::Only(Box::new(|path| path != "secret"))
    }

    fn no_rules() -> FileError {
        FileError::Unavailable("no rules".to_owned())
    }

    fn admin(views: Vec<Result<FileView, FileError>>) -> Admin {
        let mut setup = Setup::new(true, "127.0.0.1:9401", "127.0.0.1:9402");
        setup.views = views;
        setup.admin().0
    }

    async fn get(admin: Admin, path: &str) -> Response {
        let request = Request::get(path).body(Body::empty()).unwrap();
        crate::admin::router(admin).oneshot(request).await.unwrap()
    }

    #[tokio::test]
    async fn request_that_loses_the_rules_after_its_admission_gets_503() {
        for path in [
            "/v1/files",
            "/v1/files/a",
            "/v1/names?name=a&from=192.0.2.7",
            "/v1/boot/devices",
        ] {
            let response = get(admin(vec![Err(no_rules())]), path).await;
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
        }
    }

    #[tokio::test]
    async fn listing_is_aborted_when_its_headers_no_longer_hold() {
        for (first, next, is_complete) in [
            (FileView::All, Ok(restricted()), false),
            (FileView::All, Err(no_rules()), false),
            (restricted(), Err(no_rules()), false),
            (restricted(), Ok(restricted()), true),
            (restricted(), Ok(FileView::All), true),
        ] {
            let response = get(admin(vec![Ok(first), next]), "/v1/files").await;
            assert_eq!(to_bytes(response.into_body(), 1 << 20).await.is_ok(), is_complete);
        }
    }

    #[tokio::test]
    async fn status_names_a_refused_file_only_to_the_token() {
        let mut admin = admin(vec![Ok(restricted()), Err(no_rules())]);
        admin.detail = Arc::new(|| json!({"transfers": [{"file": "a"}, {"file": "secret"}]}));
        let shown = |reader| admin.status_for(reader).detail.unwrap().service_detail["transfers"].take();
        let (anyone, hidden) = (
            Reader::Anonymous([192, 0, 2, 7].into()),
            json!({"file": "(needs the token)"}),
        );
        assert_eq!(shown(Reader::Authorized)[1]["file"], "secret");
        assert_eq!(shown(anyone), json!([{"file": "a"}, hidden]));
        assert_eq!(shown(anyone), json!([hidden, hidden]), "without rules");
    }
}
