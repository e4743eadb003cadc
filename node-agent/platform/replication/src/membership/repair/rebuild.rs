//! Fetches the parts of an [`Assembly`], and writes a member's new files from them.

use std::io;
use std::sync::Arc;

use base::blocking;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::time::timeout;
use wal::{Position, Wal};

use crate::contract::group::Identity;
use crate::member::Member;
use crate::membership::recovery::disk::{apply, write_successor};
use crate::membership::repair::assembly::{Assembly, BOOTSTRAP, Base, newest_committed};
use crate::membership::repair::plan::Survey;
use crate::membership::repair::source::Source;
use crate::storage::blob::spill::Spill;
use crate::storage::data_dir::{DataDir, StoredIdentity};
use crate::storage::snapshot::{SnapshotData, SnapshotFile, StateView};
use crate::transport::dial::SNAPSHOT_STALL;

pub(super) struct Rebuild<'a> {
    pub(super) member: &'a Member,
    /// The identity in quarantine.
    pub(super) identity: Identity,
    pub(super) survey: &'a Survey,
    /// One for each of the survey's inventories.
    pub(super) sources: &'a [Source],
    /// Where the new files go.
    pub(super) new: DataDir,
}

impl Rebuild<'_> {
    /// Writes the snapshot and the log for the same identity, with a vote for itself in `term`.
    pub(super) async fn same_member(&self, log: &Assembly, term: u64) -> io::Result<Identity> {
        self.store_base(log.base).await?;
        let (path, options) = (self.new.log(), self.member.platform.log_options());
        let (wal, _) = blocking(move || Wal::open(&path, options))
            .await?
            .map_err(io::Error::other)?;
        // The callbacks can ignore their results: the flush or the final check fails too.
        let (node, base, writer) = (self.identity.node_id, log.base.position(), wal.clone());
        blocking(move || {
            writer.save_vote(
                wal::Vote {
                    term,
                    node,
                    committed: false,
                },
                Box::new(drop),
            )?;
            writer.flush()?;
            base.map_or(Ok(()), |base| writer.purge(base, Box::new(drop)))?;
            writer.flush()
        })
        .await??;
        let writer = wal.clone();
        self.for_each_part(log, move |entries| {
            writer.append(entries, Box::new(drop))?;
            writer.flush()
        })
        .await?;
        wal.save_committed(newest_committed(&self.survey.inventories));
        let (new, identity, last) = (self.new.clone(), self.identity, log.last);
        blocking(move || {
            wal.flush()?;
            if wal.last() != last {
                return Err(io::ErrorKind::StorageFull.into());
            }
            new.set_identity(&StoredIdentity {
                identity,
                is_bootstrapping: false,
            })?;
            Ok(identity)
        })
        .await?
    }

    /// Applies all entries, and writes the files of the only member of a new group with the resulting state.
    pub(super) async fn new_group(&self, log: &Assembly) -> io::Result<Identity> {
        let state = self.member.applied.empty();
        if let Some(snapshot) = self.store_base(log.base).await? {
            let state = state.clone();
            blocking(move || state.prepare(&snapshot).map(|install| install()))
                .await?
                .map_err(io::Error::other)?;
        }
        let (applied, spill) = (state.clone(), Mutex::new(Spill::beside(&self.new.log())));
        self.for_each_part(log, move |entries| {
            spill.lock().take(|| apply(&entries, &*applied))
        })
        .await?;
        let (new, old) = (self.new.clone(), (self.identity.group_id, self.survey.term()));
        let (own, now_ms) = (self.member.own_node(), self.member.platform.unix_ms());
        blocking(move || write_successor(&new, &*state, old, own, now_ms)).await?
    }

    async fn store_base(&self, base: Base) -> io::Result<Option<SnapshotData>> {
        let file = SnapshotFile::new(self.new.path());
        match base {
            Base::Nothing => Ok(None),
            Base::Bootstrap => {
                // If the voters have changed since the bootstrap, the log has the committed entry that overrides these.
                let voters = self.survey.roster.voting_nodes().cloned().collect();
                let empty = self.member.applied.empty().view();
                let view = StateView::of_new_group(BOOTSTRAP.index, 0, (empty.config, empty.state), voters)?;
                blocking(move || file.write(&view)).await?.map(Some)
            }
            Base::Snapshot(source, last) => fetch_snapshot(&self.sources[source], last, file).await.map(Some),
        }
    }

    /// Fetches the entries in order, and passes each part to `consume` on a blocking thread.
    async fn for_each_part(
        &self,
        log: &Assembly,
        consume: impl Fn(Vec<wal::Entry>) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<()> {
        let consume = Arc::new(consume);
        for &(source, mut run) in &log.pieces {
            while run.first <= run.last.index {
                let (entries, consume) = (self.sources[source].entries(run).await?, consume.clone());
                run.first += entries.len() as u64;
                blocking(move || consume(entries)).await??;
            }
        }
        Ok(())
    }
}

async fn fetch_snapshot(source: &Source, last: Position, file: SnapshotFile) -> io::Result<SnapshotData> {
    let (mut parts, mut incoming) = (source.snapshot().await?, file.receive()?);
    while let Some(part) = timeout(SNAPSHOT_STALL, parts.try_next()).await?? {
        if !incoming.has_room_for(part.len()) {
            return Err(io::Error::other("the snapshot exceeds this member's size limit"));
        }
        incoming = blocking(move || incoming.take(&part).map(|()| incoming)).await??;
    }
    blocking(move || {
        let snapshot = incoming.end()?;
        if snapshot.position() != Some(last) {
            return Err(io::Error::other(
                "a newer snapshot has replaced the requested one",
            ));
        }
        file.place(&snapshot).map(|()| snapshot)
    })
    .await?
}
