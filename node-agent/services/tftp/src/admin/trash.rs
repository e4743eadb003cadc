//! Connects the group's trash and its sources to the admin API.

use admin_client::endpoints;
use member::admin::{Call, Handlers, Outcome};
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, Undeleted, VERSIONS_MAX};
use tftp_core::state::{Command, SourceChange, TftpState};

use super::{Adapter, propose_error, put_error};
use crate::routes::error::{conflict, invalid};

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

    async fn trash(self, call: Call, query: TrashQuery) -> Outcome<Vec<TrashedFile>> {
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
        self.files.purge(ids(selection)?).await.map_err(propose_error)
    }

    async fn source_names(self, _: Call, (): ()) -> Outcome<Vec<String>> {
        self.check_leader().await?;
        Ok(self.files.owners())
    }

    async fn locations(self, call: Call, (): ()) -> Outcome<Vec<String>> {
        self.check_own()?;
        self.read(false, |state| state.source_locations(call.name()))
            .await
    }

    async fn imported(self, call: Call, (): ()) -> Outcome<bool> {
        self.check_leader().await?;
        Ok(self.sources.is_imported(call.name()))
    }

    /// Lets a source remove and replace the files that it has not seen. If it is not configured, all of its files go to
    /// the trash. That happens in the background, within 5 minutes or not at all.
    async fn accept(self, call: Call, (): ()) -> Outcome<()> {
        self.decide(call.name().to_owned(), SourceChange::Accept).await
    }

    /// Turns the files of a source that is not configured into manually added ones.
    async fn keep(self, call: Call, (): ()) -> Outcome<()> {
        self.decide(call.name().to_owned(), SourceChange::Forget).await
    }

    async fn decide(&self, source: String, change: SourceChange) -> Outcome<()> {
        self.check_leader().await?;
        let has_files = |state: &TftpState| state.sourced().any(|(.., of)| of == source);
        match self.sources.is_configured(&source) {
            true if change == SourceChange::Forget => Err(conflict(
                "this source is configured: to keep the group's files, copy them into it with `files export`",
            )),
            false if !self.replica.local(has_files) => Err(conflict(
                "there is no such source: `files ls` shows the source of each file",
            )),
            _ => {
                let decided = self.replica.propose(Command::Source { source, change }).await;
                decided.map(drop).map_err(propose_error)
            }
        }
    }

    /// A follower may have other sources, so it must not respond on its own.
    async fn check_leader(&self) -> Outcome<()> {
        self.check_own()?;
        self.read(false, |_| ()).await
    }
}

fn ids(selection: TrashSelection) -> Outcome<Vec<u64>> {
    if selection.ids.len() > VERSIONS_MAX {
        return Err(invalid(format!("a request may have at most {VERSIONS_MAX} IDs")));
    }
    Ok(selection.ids)
}
