//! Connects the group's trash and its sources to the admin API.

use admin_server::files::FileError;
use admin_server::trash::{Decision, Trash};
use futures::future::BoxFuture;
use operator_api::admin::trash::{TrashQuery, TrashedFile, Undeleted, VERSIONS_MAX};
use tftp::sources::DecisionError;
use tftp::state::TftpState;

use super::{Adapter, propose_error, put_error, read_error};

impl Trash for Adapter {
    fn page(
        &self,
        query: TrashQuery,
        accepts_stale: bool,
    ) -> BoxFuture<'_, Result<Vec<TrashedFile>, FileError>> {
        Box::pin(async move {
            let page = |state: &TftpState| {
                let versions = state.trash_after(query.after);
                let versions = versions.filter(|(_, old)| old.path.as_str().starts_with(&query.prefix));
                let versions = versions.take(VERSIONS_MAX).map(|(id, old)| TrashedFile {
                    id,
                    path: old.path.as_str().to_owned(),
                    size: old.file.size,
                    sha256: old.file.content.to_string(),
                    unix_ms: state.wall_ms(old.unix_ms),
                    is_overwritten: old.is_overwritten,
                    by: old.by.to_string(),
                });
                versions.collect()
            };
            if accepts_stale {
                return Ok(self.replica.local(page));
            }
            self.replica.read(page).await.map_err(|error| read_error(&error))
        })
    }

    fn undelete(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<Undeleted, FileError>> {
        Box::pin(async move {
            let lost = self.files.undelete(&ids).await.map_err(put_error)?;
            Ok(Undeleted { lost })
        })
    }

    fn purge(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<(), FileError>> {
        Box::pin(async move { self.files.purge(ids).await.map_err(propose_error) })
    }

    fn locations(&self, source: String) -> BoxFuture<'_, Result<Vec<String>, FileError>> {
        Box::pin(async move {
            let locations = self.replica.read(|state| state.source_locations(&source));
            locations.await.map_err(|error| read_error(&error))
        })
    }

    fn is_imported(&self, source: String) -> BoxFuture<'_, Result<bool, FileError>> {
        Box::pin(async move {
            self.replica
                .read(|_| ())
                .await
                .map_err(|error| read_error(&error))?;
            Ok(self.sources.is_imported(&source))
        })
    }

    fn decide(&self, source: String, decision: Decision) -> BoxFuture<'_, Result<(), FileError>> {
        Box::pin(async move {
            // A follower may have other sources, so it must not refuse the request on its own.
            self.replica
                .read(|_| ())
                .await
                .map_err(|error| read_error(&error))?;
            let decided = match decision {
                Decision::Accept => self.sources.accept(&source).await,
                Decision::Keep => self.sources.keep(&source).await,
            };
            decided.map_err(|error| match error {
                DecisionError::Propose(error) => propose_error(error),
                other => FileError::Inapplicable(other.to_string()),
            })
        })
    }
}
