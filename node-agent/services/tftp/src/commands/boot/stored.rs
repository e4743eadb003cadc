//! The boot files that a group has, so that `boot` uploads only what it lacks.

use std::collections::BTreeMap;

use admin_client::leader::Leader;
use anyhow::{Context, bail};
use cli::change::Changes;
use futures::stream;
use operator_api::admin::Difference;
use operator_api::admin::boot::{BootProfile, Marked};
use tftp_core::state::ContentHash;

use super::attached::requested_name;
use super::input::Input;
use crate::commands::{files, unless_missing};

/// A group's boot files, as they were when the command started.
pub(crate) struct BootFiles<'a> {
    pub(crate) leader: Leader,
    pub(crate) changes: &'a Changes,
    /// The SHA-256 of each file.
    files: BTreeMap<String, String>,
}

impl<'a> BootFiles<'a> {
    pub(crate) async fn read(leader: Leader, changes: &'a Changes) -> anyhow::Result<Self> {
        let files = files::with_prefix(&leader, tftp_server::boot::ROOT).await?;
        let files = files.into_iter().map(|file| (file.path, file.sha256)).collect();
        Ok(Self {
            leader,
            changes,
            files,
        })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// Notes whether the group has other content under this name. Returns whether the file must be uploaded.
    fn is_needed(&self, name: &str, content: ContentHash) -> bool {
        let stored = self.files.get(name).map(String::as_str);
        let difference = files::difference(name, stored, Some(&content.to_string()));
        self.changes.are_due(difference)
    }

    /// Stores a profile's record. Returns whether the group had a profile of this name.
    pub(super) async fn put_profile(&self, name: &str, new: &Marked<BootProfile>) -> anyhow::Result<bool> {
        let leader = &self.leader;
        let former = leader.ask(|client, _| async move { unless_missing(client.boot_profile(name).await) });
        let former = former.await?;
        // The group keeps the mark for the profile's name.
        let installs = new.installs || former.as_ref().is_some_and(|own| own.installs);
        let before = former.as_ref().map(|own| fields(&own.profile, own.installs));
        let (of, after) = (format!("profile {name}"), fields(&new.profile, installs));
        self.changes
            .note(Difference::between(&of, &before.unwrap_or_default(), &after));
        if !self.changes.check {
            let put = leader
                .ask(|client, _| async move { client.put_boot_profile(name, new).await })
                .await?;
            self.changes.say(format_args!("stored the profile {name}"))?;
            for (device, problem) in &put.problems {
                crate::commands::devices::warn_of_problem(device, problem)?;
            }
        }
        Ok(former.is_some())
    }

    /// Stores a small file, unless the group had it already, and says `what` the group now has.
    pub(crate) async fn update(&self, what: &str, name: &str, content: &[u8]) -> anyhow::Result<()> {
        if self.is_needed(name, ContentHash::of(content)) {
            let stored = self.leader.ask(|client, _| async move {
                let body = stream::iter([Ok(content.to_vec().into())]);
                client.put_file(name, None, content.len() as u64, body).await
            });
            stored.await.with_context(|| format!("storing {name}"))?;
        }
        Ok(self.changes.say(format_args!("stored {what} as {name}"))?)
    }

    /// Stores a profile's file in `directory`, unless the group had it already.
    pub(super) async fn upload(&self, directory: &str, input: &Input) -> anyhow::Result<()> {
        let name = format!("{directory}{}", input.stored_name());
        if self.is_needed(&name, input.sha256) {
            let stored = files::store(&self.leader, &input.path, &name, Default::default()).await?;
            if stored.file.sha256 != input.sha256.to_string() {
                files::remove(&self.leader, &name, None).await?;
                bail!("{} changed while it was stored", input.path.display());
            }
        }
        Ok(())
    }
}

fn fields(profile: &BootProfile, installs: bool) -> BTreeMap<String, String> {
    let fields = [
        ("loader", profile.loader.as_deref().unwrap_or("ipxe").into()),
        ("kernel", profile.kernel.clone().unwrap_or_default()),
        ("initrds", profile.initrds.join(" ")),
        ("cmdline", profile.cmdline.clone()),
        ("script", profile.script.clone().unwrap_or_default()),
        ("installs", if installs { "yes" } else { "" }.to_owned()),
    ];
    // The group renames the files that a template includes, to keep them from clients.
    let files = profile.files.iter();
    let files = files.map(|(name, file)| (format!("files.{}", requested_name(name)), file.stored.clone()));
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    fields
        .map(|(field, value)| (field.to_owned(), value))
        .chain(files)
        .collect()
}
