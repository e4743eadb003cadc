//! Which files a caller may see.
//!
//! A member has no rules for a moment during each change of the configuration, also after it has admitted a request.
//! That is no denial: the request waits for a [`FileView`], or fails.

use std::net::IpAddr;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Admin, Outcome, Reader};

/// What the admin port must know of a service that has files.
pub trait ServiceFiles: Send + Sync + 'static {
    /// What `client` may see without the token. Waits up to 2 s for the access rules to be in force, and then fails with
    /// status 503.
    fn view(&self, client: IpAddr) -> BoxFuture<'_, Outcome<FileView>>;
    /// The paths of the files whose content is not on this member's disk, sorted.
    fn missing(&self) -> Vec<String>;
}

/// What one version of the access rules permits one caller.
pub enum FileView {
    /// The caller has a token, or the group has no access rules.
    All,
    /// The paths for which the service would send the caller exactly that file, or say that it does not exist.
    Only(Box<dyn Fn(&str) -> bool + Send + Sync>),
}

impl FileView {
    /// Whether access rules apply to the caller.
    pub const fn is_restricted(&self) -> bool {
        matches!(self, Self::Only(_))
    }

    /// Whether the caller may read the file at `path`.
    pub fn shows(&self, path: &str) -> bool {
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
    pub async fn view(&self, reader: Reader) -> Outcome<FileView> {
        let (Reader::Anonymous(client), Some(files)) = (reader, &self.files) else {
            return Ok(FileView::All);
        };
        files.view(client).await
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

    use serde_json::json;

    use super::*;
    use crate::admin::fake::{Setup, no_rules, restricted};

    #[tokio::test]
    async fn status_names_a_refused_file_only_to_the_token() {
        let mut setup = Setup::new(true, "127.0.0.1:9401", "127.0.0.1:9402");
        setup.views = vec![Ok(restricted()), Err(no_rules())];
        let mut admin = setup.admin().0;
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
