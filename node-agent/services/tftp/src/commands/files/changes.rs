//! `quorate-agent files put`, `import` and `rm`, which can be checked and repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use base::{printable, progress};
use cli::change::Changes;
use cli::output;
use hyper::header::ETAG;
use operator_api::admin::{Difference, FileInfo, StoredFile};

use super::import::{self, digest_of};
use super::{remove, store, with_prefix};

fn difference(name: &str, from: Option<&str>, to: Option<&str>) -> Option<Difference> {
    let [from, to] = [from, to].map(|sha256| sha256.map(str::to_owned));
    (from != to).then(|| Difference::new(&format!("file {name}"), "sha256", from, to))
}

/// The SHA-256 of a stored file. One whose content is lost counts as missing, so that a put repairs it.
async fn stored(leader: &Leader, name: &str) -> anyhow::Result<Option<String>> {
    let head = leader.read(|client| async move {
        match client.get_file(name).await {
            Err(ClientError::Refused { .. }) => Ok(None),
            found => Ok(found?
                .headers()
                .get(ETAG)
                .and_then(|tag| Some(tag.to_str().ok()?.trim_matches('"').to_owned()))),
        }
    });
    head.await
}

/// For `--check`: fails as the command would if a source owns one of the `changed` names, which all have `prefix`.
async fn expect_unowned(leader: &Leader, prefix: &str, changed: &BTreeSet<&str>) -> anyhow::Result<()> {
    let sources = leader
        .ask(|client, _| async move { client.sources().await })
        .await?;
    for FileInfo { path, source, .. } in with_prefix(leader, prefix.trim_start_matches('/')).await? {
        if let Some(source) =
            source.filter(|source| sources.contains(source) && changed.contains(path.as_str()))
        {
            anyhow::bail!(printable(&format!(
                "{path} belongs to the file source `{source}`: change the file there"
            )));
        }
    }
    Ok(())
}

pub(super) async fn put(
    leader: &Leader,
    (file, name): (&Path, &str),
    is_forced: bool,
    changes: &Changes,
) -> anyhow::Result<()> {
    let former = stored(leader, name).await?;
    if former.is_some() && file.is_file() || changes.check {
        let own = digest_of(file.to_owned())
            .await
            .with_context(|| format!("reading {}", file.display()))?;
        let found = difference(name, former.as_deref(), Some(&own));
        if found.is_some() && changes.check {
            expect_unowned(leader, name, &[name.trim_start_matches('/')].into()).await?;
        }
        if found.is_none() || changes.check {
            changes.note(found);
            return Ok(changes.say(format_args!("{} is unchanged", printable(name)))?);
        }
    }
    progress::expect(std::fs::metadata(file).map_or(0, |metadata| metadata.len()));
    let StoredFile { file, warnings } = store(leader, file, name, (None, is_forced, None)).await?;
    warn(&warnings)?;
    changes.note(difference(name, former.as_deref(), Some(&file.sha256)));
    Ok(changes.say(format_args!(
        "{} ({} bytes, version {})",
        file.path, file.size, file.version
    ))?)
}

pub(super) async fn import(
    leader: &Leader,
    (root, prefix): (&Path, &str),
    is_forced: bool,
    changes: &Changes,
) -> anyhow::Result<()> {
    if changes.are_wanted() {
        let known = with_prefix(leader, "").await?;
        let known = BTreeMap::from_iter(
            known
                .iter()
                .map(|file| (file.path.as_str(), file.sha256.as_str())),
        );
        let (files, mut changed) = (import::find(root, prefix).await?.files, BTreeSet::new());
        for file in &files {
            let (name, own) = (file.path.as_str(), digest_of(file.source.clone()).await?);
            let found = difference(name, known.get(name).copied(), Some(&own));
            changed.extend(found.is_some().then_some(name));
            changes.note(found);
        }
        if changes.check {
            return expect_unowned(leader, "", &changed).await;
        }
    }
    let imported = import::import_into(leader, root, prefix, (None, is_forced)).await?;
    warn(&imported.warnings)?;
    for left_out in &imported.left_out {
        writeln!(output::stderr(), "left out: {left_out}")?;
    }
    let files = imported.stored + imported.same;
    changes.say(format_args!(
        "{files} files, {} bytes, {} unchanged",
        imported.bytes, imported.same
    ))?;
    ensure!(
        imported.failed == 0,
        "{} files or directories could not be read or stored; the rest is stored",
        imported.failed
    );
    Ok(())
}

/// Removes the files with these names, or with this prefix.
pub(super) async fn rm(
    leader: &Leader,
    (names, prefix): (&[String], Option<&str>),
    changes: &Changes,
) -> anyhow::Result<()> {
    let mut files = Vec::new();
    if let Some(prefix) = prefix {
        let listed = with_prefix(leader, prefix).await?.into_iter();
        files.extend(listed.map(|FileInfo { path, sha256, .. }| (path, Some(sha256))));
    }
    for name in names {
        files.push((
            name.clone(),
            if changes.are_wanted() {
                stored(leader, name).await?
            } else {
                None
            },
        ));
    }
    if changes.check {
        let changed = files
            .iter()
            .map(|(name, _)| name.trim_start_matches('/'))
            .collect();
        expect_unowned(
            leader,
            prefix.filter(|_| names.is_empty()).unwrap_or_default(),
            &changed,
        )
        .await?;
    }
    let mut removed = 0;
    for (name, sha256) in &files {
        let outcome = if changes.check {
            Ok(())
        } else {
            remove(leader, name, None).await
        };
        match outcome {
            Err(error) if error.downcast_ref().is_some_and(ClientError::is_not_found) => {
                writeln!(output::stderr(), "note: there is no file {}", printable(name))?;
            }
            outcome => removed += outcome.map(|()| 1_usize)?,
        }
        changes.note(difference(name, sha256.as_deref(), None));
    }
    Ok(prefix.map_or(Ok(()), |_| changes.say(format_args!("{removed} files removed")))?)
}

pub(super) fn warn(warnings: &[String]) -> anyhow::Result<()> {
    for warning in warnings {
        writeln!(output::stderr(), "quorate-agent: warning: {}", printable(warning))?;
    }
    Ok(())
}
