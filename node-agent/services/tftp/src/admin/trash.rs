//! Connects the group's trash and its sources to the admin API.

use admin_client::endpoints;
use member::admin::{Call, ErrorResponse, Handlers, Outcome, StatusCode};
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, Undeleted, VERSIONS_MAX};
use tftp_core::state::TftpState;

use super::{Adapter, propose_error, put_error};
use crate::routes::FileError;
use crate::sources::DecisionError;

impl Adapter {
    /// An edge cache has no trash and no sources, so each of these handlers refuses the request there.
    pub(super) fn register_trash(&self, handlers: &mut Handlers) {
        handlers.add_method(endpoints::TRASH, self, Self::trash);
        handlers.add_method(endpoints::UNDELETE, self, Self::undelete);
        handlers.add_method(endpoints::PURGE, self, Self::purge);
        handlers.add_method(endpoints::SOURCES, self, Self::source_names);
        handlers.add_method(endpoints::SOURCE_LOCATIONS, self, Self::locations);
        handlers.add_method(endpoints::IS_SOURCE_IMPORTED, self, Self::imported);
        handlers.add_method(endpoints::ACCEPT_SOURCE, self, Self::accept);
        handlers.add_method(endpoints::KEEP_SOURCE, self, Self::keep);
    }

    async fn trash(self, call: Call, query: TrashQuery) -> Result<Vec<TrashedFile>, FileError> {
        self.check_own()?;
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
        self.read(call.accepts_stale(), page).await
    }

    async fn undelete(self, _: Call, selection: TrashSelection) -> Outcome<Undeleted> {
        self.check_own()?;
        let lost = self.files.undelete(&ids(selection)?).await.map_err(put_error)?;
        Ok(Undeleted { lost })
    }

    async fn purge(self, _: Call, selection: TrashSelection) -> Outcome<()> {
        self.check_own()?;
        Ok(self.files.purge(ids(selection)?).await.map_err(propose_error)?)
    }

    async fn source_names(self, _: Call, (): ()) -> Result<Vec<String>, FileError> {
        self.check_leader().await?;
        Ok(self.files.owners())
    }

    async fn locations(self, call: Call, (): ()) -> Result<Vec<String>, FileError> {
        self.check_own()?;
        self.read(false, |state| state.source_locations(call.name()))
            .await
    }

    async fn imported(self, call: Call, (): ()) -> Result<bool, FileError> {
        self.check_leader().await?;
        Ok(self.sources.is_imported(call.name()))
    }

    async fn accept(self, call: Call, (): ()) -> Result<(), FileError> {
        self.check_leader().await?;
        self.sources.accept(call.name()).await.map_err(decision_error)
    }

    async fn keep(self, call: Call, (): ()) -> Result<(), FileError> {
        self.check_leader().await?;
        self.sources.keep(call.name()).await.map_err(decision_error)
    }

    /// A follower may have other sources, so it must not respond on its own.
    async fn check_leader(&self) -> Result<(), FileError> {
        self.check_own()?;
        self.read(false, |_| ()).await
    }
}

fn ids(selection: TrashSelection) -> Outcome<Vec<u64>> {
    if selection.ids.len() > VERSIONS_MAX {
        let error = format!("a request may have at most {VERSIONS_MAX} IDs");
        return Err(ErrorResponse::new(StatusCode::BAD_REQUEST, error));
    }
    Ok(selection.ids)
}

fn decision_error(error: DecisionError) -> FileError {
    match error {
        DecisionError::Propose(error) => propose_error(error),
        other => FileError::Inapplicable(other.to_string()),
    }
}
