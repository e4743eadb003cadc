//! `quorate-agent files put`, `import` and `rm`, which can be checked and repeated.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use base::{printable, progress};
use clap::builder::NonEmptyStringValueParser;
use cli::change::Changes;
use cli::output;
use hyper::header::ETAG;
use operator_api::admin::{FileInfo, StoredFile};

use super::import::{self, digest_of};
use super::{any_bytes, difference, remove, store, with_prefix};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Put {
    /// The local file.
    file: PathBuf,
    /// The name under which clients request it; by default the local file's name.
    name: Option<String>,
    /// Store a template or table even if it is faulty, or devices would lose their file.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    changes: Changes,
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Import {
    /// The directory.
    #[arg(value_name = "DIR")]
    root: PathBuf,
    /// The directory in the group to store the files in: `debian` gives `debian/NAME`.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Store templates and tables even if they are faulty, or devices would lose their file.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    changes: Changes,
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Rm {
    /// The files' names in the group.
    #[arg(value_name = "NAME", required_unless_present = "prefix", value_parser = any_bytes())]
    names: Vec<String>,
    /// Remove all files whose names have this prefix, such as `debian/`.
    #[arg(long, conflicts_with = "names", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    #[command(flatten)]
    changes: Changes,
}

/// The SHA-256 of a stored file. One whose content is lost counts as missing, so that a put repairs it.
async fn stored(leader: &Leader, name: &str) -> anyhow::Result<Option<String>> {
    let head = leader.read(|client| async move {
        match client.get_file(name).await {
            Err(ClientError::Refused { .. }) => Ok(None),
            found => Ok(found?.headers().get(ETAG).cloned()),
        }
    });
    let tag = head.await?;
    Ok(tag.and_then(|tag| Some(tag.to_str().ok()?.trim_matches('"').to_owned())))
}

/// For `--check`: fails as the command would if a source owns one of the `changed` names, which all have `prefix`.
async fn expect_unowned(leader: &Leader, prefix: &str, changed: &BTreeSet<&str>) -> anyhow::Result<()> {
    let sources = leader
        .ask(|client, _| async move { client.sources().await })
        .await?;
    for FileInfo { path, source, .. } in with_prefix(leader, prefix.trim_start_matches('/')).await? {
        if let Some(source) = source.filter(|own| sources.contains(own) && changed.contains(&*path)) {
            let why = format!("{path} belongs to the file source `{source}`: change the file there");
            anyhow::bail!(printable(&why));
        }
    }
    Ok(())
}

impl Put {
    pub(super) async fn run(self, leader: &Leader) -> anyhow::Result<ExitCode> {
        let (file, changes) = (&self.file, &self.changes);
        let name = self.name.as_deref().or_else(|| file.file_name()?.to_str());
        let name =
            name.with_context(|| format!("{} has no usable file name: give one as NAME", file.display()))?;
        let former = stored(leader, name).await?;
        if former.is_some() && file.is_file() || changes.check {
            let own = digest_of(file.clone()).await;
            let own = own.with_context(|| format!("reading {}", file.display()))?;
            let found = difference(name, former.as_deref(), Some(&own));
            if found.is_some() && changes.check {
                expect_unowned(leader, name, &[name.trim_start_matches('/')].into()).await?;
            }
            if found.is_none() || changes.check {
                changes.note(found);
                changes.say(format_args!("{} is unchanged", printable(name)))?;
                return changes.finish();
            }
        }
        progress::expect(std::fs::metadata(file).map_or(0, |metadata| metadata.len()));
        let StoredFile { file, warnings } = store(leader, file, name, (None, self.force, None)).await?;
        warn(&warnings)?;
        changes.note(difference(name, former.as_deref(), Some(&file.sha256)));
        let (path, size, version) = (file.path, file.size, file.version);
        changes.say(format_args!("{path} ({size} bytes, version {version})"))?;
        changes.finish()
    }
}

impl Import {
    pub(super) async fn run(self, leader: &Leader) -> anyhow::Result<ExitCode> {
        let changes = &self.changes;
        if changes.check {
            return self.check(leader).await;
        }
        let before = match changes.are_wanted() {
            true => Some(import::known(leader).await?),
            false => None,
        };
        let imported = import::import(leader, &self.root, &self.prefix, (None, self.force)).await?;
        if let Some(before) = before {
            let after = import::known(leader).await?;
            for name in &imported.stored {
                let [from, to] = [&before, &after].map(|files| files.get(name).map(|file| &*file.sha256));
                changes.note(difference(name, from, to));
            }
        }
        warn(&imported.warnings)?;
        for left_out in &imported.left_out {
            writeln!(output::stderr(), "left out: {left_out}")?;
        }
        let (bytes, same) = (imported.bytes, imported.same);
        let files = imported.stored.len() + same;
        changes.say(format_args!("{files} files, {bytes} bytes, {same} unchanged"))?;
        let code = changes.finish()?;
        ensure!(
            imported.failed == 0,
            "{} files or directories could not be read or stored; the rest is stored",
            imported.failed
        );
        Ok(code)
    }

    async fn check(&self, leader: &Leader) -> anyhow::Result<ExitCode> {
        let (known, mut changed) = (import::known(leader).await?, BTreeSet::new());
        let found = import::find(&self.root, &self.prefix).await?;
        for file in &found.files {
            let (name, own) = (file.path.as_str(), digest_of(file.source.clone()).await?);
            let found = difference(name, known.get(name).map(|file| &*file.sha256), Some(&own));
            changed.extend(found.is_some().then_some(name));
            self.changes.note(found);
        }
        expect_unowned(leader, "", &changed).await?;
        self.changes.finish()
    }
}

impl Rm {
    pub(super) async fn run(self, leader: &Leader) -> anyhow::Result<ExitCode> {
        let (changes, mut files) = (&self.changes, Vec::new());
        if let Some(prefix) = &self.prefix {
            let listed = with_prefix(leader, prefix).await?.into_iter();
            files.extend(listed.map(|FileInfo { path, sha256, .. }| (path, Some(sha256))));
        }
        for name in self.names {
            let sha256 = match changes.are_wanted() {
                true => stored(leader, &name).await?,
                false => None,
            };
            files.push((name, sha256));
        }
        let removals = files
            .iter()
            .map(|(name, own)| difference(name, own.as_deref(), None));
        changes.note(removals.flatten());
        if changes.check {
            let changed = files.iter().map(|(name, _)| name.trim_start_matches('/'));
            expect_unowned(leader, &self.prefix.unwrap_or_default(), &changed.collect()).await?;
            return changes.finish();
        }
        let mut removed = 0;
        for (name, _) in &files {
            match remove(leader, name, None).await {
                Err(error) if error.downcast_ref().is_some_and(ClientError::is_not_found) => {
                    writeln!(output::stderr(), "note: there is no file {}", printable(name))?;
                }
                outcome => removed += outcome.map(|()| 1_usize)?,
            }
        }
        if self.prefix.is_some() {
            changes.say(format_args!("{removed} files removed"))?;
        }
        changes.finish()
    }
}

pub(super) fn warn(warnings: &[String]) -> anyhow::Result<()> {
    for warning in warnings {
        writeln!(output::stderr(), "quorate-agent: warning: {}", printable(warning))?;
    }
    Ok(())
}
