//! Who owns each document, and what a writer's request makes of the configuration. Pure.
//!
//! - The first writer that sets an option owns its document. Another one changes nothing, unless it takes the document over.
//! - The owner is derived from the last writer of each option, which is all that a version stores. So a document that
//!   had several writers under an earlier release belongs to the commands, with its content unchanged.
//! - A certificate has no owner. A command replaces it only by a newer one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use operator_api::admin::config::{EditConfig, OptionChange, Origins, Writer};
use operator_api::config::group::{GroupConfig, KIND, STORED};
use operator_api::config::{CERTIFICATE, Document, Lapse};
use serde::{Deserialize, Serialize};

use crate::config::certificate;

/// The owner of a document outside Kubernetes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Files,
    Commands,
}

impl Owner {
    const fn of(writer: Writer) -> Self {
        match writer {
            Writer::File | Writer::Flags => Self::Files,
            _ => Self::Commands,
        }
    }
}

/// The default gives everything to the commands, as in a version from before log format 9.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Owners {
    /// Also lists the options that a command has reset, and each document's [`marker`].
    origins: Origins,
    /// Whether an option that `origins` lacks has no writer. Otherwise it counts as applied.
    pub(super) began_with_files: bool,
}

/// The name under which [`Owners`] records that the commands have taken `document` over.
const fn marker(document: Document) -> &'static str {
    match document {
        Document::Group => "(owner)",
        Document::Service => "service.(owner)",
    }
}

impl Owners {
    /// The owners of a configuration that comes from a member's files.
    pub(super) fn of_files(config: &GroupConfig) -> Self {
        let mut owners = Self {
            origins: Origins::new(),
            began_with_files: true,
        };
        owners.record(
            config.options.keys().filter(|option| *option != KIND),
            Writer::File,
        );
        owners
    }

    /// The owner of a document of `config`; `None` if it is free for any writer.
    pub(super) fn of(&self, document: Document, config: &GroupConfig) -> Option<Owner> {
        let mut written = self.origins.keys().filter(|option| document.has(option));
        if !self.began_with_files || written.any(|option| self.is_commanded(option)) {
            return Some(Owner::Commands);
        }
        let has_options = config.options.keys().any(|option| document.has(option));
        has_options.then_some(Owner::Files)
    }

    /// Whether a command has set an option. Until then, a machine may keep its own directory or port, and an edge cache its
    /// own value.
    pub(super) fn is_commanded(&self, option: &str) -> bool {
        let writers = self.writers(option);
        writers
            .into_iter()
            .any(|writer| Owner::of(writer) == Owner::Commands)
    }

    /// Whether no command has set any option.
    pub(super) fn are_all_files(&self) -> bool {
        self.began_with_files && !self.origins.keys().any(|option| self.is_commanded(option))
    }

    /// The owner of each document of `config` that has one, named by its usual writer.
    pub(super) fn named(&self, config: &GroupConfig, is_local: bool) -> BTreeMap<Document, Writer> {
        let named = |document| match self.of(document, config)? {
            _ if config.is_managed => Some((document, Writer::Operator)),
            Owner::Files if !is_local => Some((document, Writer::File)),
            _ => Some((document, Writer::Apply)),
        };
        Document::ALL.into_iter().filter_map(named).collect()
    }

    /// Like [`Self::named`], for each option that `config` sets.
    pub(super) fn origins(&self, config: &GroupConfig, is_local: bool) -> Origins {
        let named = self.named(config, is_local);
        let owner = |option: &String| Some((option.clone(), [*named.get(&Document::of(option)?)?].into()));
        config.options.keys().filter_map(owner).collect()
    }

    /// The documents that have another owner in `next`. A free one counts only if none of its options changes.
    pub(super) fn handovers(&self, config: &GroupConfig, next: (&Self, &GroupConfig)) -> Vec<OptionChange> {
        let changed = next.1.changes(config);
        let handover = |document: Document| {
            let [from, to] = [self.of(document, config), next.0.of(document, next.1)];
            let is_implied =
                (from.is_none() || to.is_none()) && changed.iter().any(|option| document.has(option));
            let [from, to] =
                [from, to].map(|owner| owner.map(|owner| format!("{owner:?}").to_lowercase().into()));
            let option = format!("the owner of {document}");
            (from != to && !is_implied).then_some(OptionChange { option, from, to })
        };
        Document::ALL.into_iter().filter_map(handover).collect()
    }

    pub(super) fn record(&mut self, options: impl IntoIterator<Item = impl ToString>, writer: Writer) {
        let written = options
            .into_iter()
            .map(|option| (option.to_string(), [writer].into()));
        self.origins.extend(written);
    }

    /// Gives `document` the owner that it has in `other`, where the options are those of `config`.
    pub(super) fn copy(&mut self, document: Document, other: &Self, config: &GroupConfig) {
        let mut other = other.clone();
        other.list_all(config);
        self.list_all(config);
        self.origins.retain(|option, _| !document.has(option));
        other.origins.retain(|option, _| document.has(option));
        self.origins.extend(other.origins);
    }

    /// Lists what the default stands for, so that the documents can get different owners.
    fn list_all(&mut self, config: &GroupConfig) {
        if !std::mem::replace(&mut self.began_with_files, true) {
            let options = config.options.keys().map(String::as_str);
            for option in options
                .chain(Document::ALL.map(marker))
                .filter(|option| *option != KIND)
            {
                self.origins
                    .entry(option.to_owned())
                    .or_insert([Writer::Apply].into());
            }
        }
    }

    fn writers(&self, option: &str) -> BTreeSet<Writer> {
        let unlisted = || BTreeSet::from_iter((!self.began_with_files).then_some(Writer::Apply));
        self.origins.get(option).cloned().unwrap_or_else(unlisted)
    }
}

/// One writer's request, and the version that it changes.
pub(super) struct Request<'a> {
    pub(super) edit: &'a EditConfig,
    pub(super) current: &'a GroupConfig,
    pub(super) owners: &'a Owners,
    /// The options on the command line of `quorate-agent local`. That is one more command, and supplies the defaults.
    pub(super) local: Option<&'a GroupConfig>,
}

impl Request<'_> {
    /// The options that the request sets, also to their defaults.
    pub(super) fn named(&self) -> BTreeSet<&str> {
        let named = self.edit.named.iter().chain(self.edit.config.options.keys());
        named
            .map(String::as_str)
            .filter(|option| *option != KIND)
            .collect()
    }

    /// Whether the request is about `document`. One that has nothing but an empty `service` is about that, if its writer owns it or
    /// takes it over. Beside anything else, such as a certificate, that section only names the service.
    pub(super) fn supplies(&self, document: Document) -> bool {
        let has_section = document == Document::Service
            && self.edit.named.contains(KIND)
            && self.named().is_empty()
            && !self.edit.is_member_file;
        let is_owned =
            self.local.is_some() || self.owners.of(document, self.current) == Some(Owner::Commands);
        // `config apply` would empty the other owner's document.
        let takes_over = self.edit.take_over && self.edit.writer != Writer::Apply;
        self.named().iter().any(|option| document.has(option)) || has_section && (is_owned || takes_over)
    }

    /// The configuration that the request asks for.
    pub(super) fn wanted(&self) -> GroupConfig {
        let (mut wanted, none) = (self.current.clone(), GroupConfig::default());
        let defaults = self.local.unwrap_or(&none);
        for document in Document::ALL {
            if self.edit.writer == Writer::Apply && self.supplies(document) {
                let options = self.current.options.keys().chain(defaults.options.keys());
                options
                    .filter(|option| document.has(option))
                    .for_each(|option| wanted.copy(option, defaults));
            }
        }
        for option in self.named() {
            let is_kept = self
                .edit
                .config
                .options
                .get(option)
                .is_some_and(|value| value == STORED)
                && !self.edit.config.files.contains_key(option)
                && self.current.files.contains_key(option);
            wanted.copy(option, if is_kept { self.current } else { &self.edit.config });
        }
        // A member has compared its certificate already, and an administrator may have confirmed an older one.
        if self.edit.writer != Writer::File && certificate::is_newer(self.current, &wanted) {
            CERTIFICATE
                .iter()
                .for_each(|option| wanted.copy(option, self.current));
        }
        wanted
    }

    /// The owners after a change to `next`, which is the validated form of [`Self::wanted`].
    ///
    /// # Errors
    /// When the request changes another owner's document, or loses something only because it omits it.
    pub(super) fn admit(&self, next: &GroupConfig) -> anyhow::Result<Owners> {
        let (mut owners, changed) = (self.owners.clone(), next.changes(self.current));
        let (writer, asking) = (self.edit.writer, Owner::of(self.edit.writer));
        for document in Document::ALL {
            let owner = self.owners.of(document, self.current);
            let is_foreign = self.local.is_none() && owner.is_some_and(|owner| owner != asking);
            let is_taken = self.edit.take_over && owner != Some(asking) && self.supplies(document);
            let is_changed = changed.iter().any(|option| document.has(option));
            ensure!(is_taken || !is_foreign || !is_changed, foreign(document, asking));
            match asking {
                Owner::Files if self.local.is_none() && (is_taken || is_changed) => {
                    owners.copy(document, &Owners::of_files(next), next);
                }
                Owner::Commands if is_taken => owners.record([marker(document)], writer),
                _ => {}
            }
        }
        let is_recorded = |option: &&String| asking == Owner::Commands || next.options.contains_key(*option);
        owners.record(changed.iter().filter(is_recorded), writer);
        if writer == Writer::Apply {
            self.refuse_omission(next)?;
        }
        Ok(owners)
    }

    /// Fails if an applied file opens or removes something by omitting it, and its author may never have seen it.
    fn refuse_omission(&self, next: &GroupConfig) -> anyhow::Result<()> {
        let named = self.named();
        for lapse in Lapse::between(self.current, next) {
            let option = lapse.option();
            if !named.contains(option) && !self.owners.writers(option).contains(&Writer::Apply) {
                bail!(
                    "{lapse}. The file replaces all options, and this one comes from {}: add it from `quorate-agent config \
                     show`, or set it to null",
                    Writer::list(&self.owners.writers(option))
                );
            }
        }
        Ok(())
    }
}

/// Why the writers of `asking` change nothing in `document`.
pub(super) fn foreign(document: Document, asking: Owner) -> String {
    match asking {
        Owner::Commands => format!(
            "the members' files own {document}: edit those, or pass --take-over to `quorate-agent config`"
        ),
        Owner::Files => format!(
            "the commands own {document}: use `quorate-agent config edit` and remove them from the files, or run \
             `quorate-agent config reload --take-over`"
        ),
    }
}
