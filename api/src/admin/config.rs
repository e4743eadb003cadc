//! Bodies of `/v1/config` and `/v1/keys`. All of their routes need the group's token.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::config::group::{GroupConfig, Options};
use crate::config::{CERTIFICATE, Document};

/// The part of a member's status about the group's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigStatus {
    /// The version in force on this member; 0 if the group has never had one.
    pub version: u64,
    /// The changed options that take effect only when this member restarts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_restart: Vec<String>,
}

/// The response to `GET /v1/config`, and to `GET /v1/config?version=N`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigShown {
    /// The version; 0 if the group has never had one.
    pub version: u64,
    /// Whether members run from their own files at this version. `config` is then that of the responding member.
    pub is_from_files: bool,
    /// The options, and the content of their files.
    pub config: GroupConfig,
    /// The owner of each document that has one, as in [`Origins`].
    #[serde(default)]
    pub owners: BTreeMap<Document, Writer>,
    /// The machine's settings in the responding member's file, as they are written there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Options>,
}

/// `POST /v1/config`, to the leader: validates and commits a new version, which replaces both documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyConfig {
    /// The new configuration; `None` stands for the members' own files. A file option that is `@stored`
    /// but has no content here keeps its current content.
    pub config: Option<GroupConfig>,
    /// Refuse the change unless this is the current version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// A note for the history, at most [`ApplyConfig::COMMENT_BYTES_MAX`] bytes.
    #[serde(default)]
    pub comment: String,
    /// See [`EditConfig::take_over`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
}

impl ApplyConfig {
    /// Maximum length of [`ApplyConfig::comment`].
    pub const COMMENT_BYTES_MAX: usize = 200;
}

/// The response to [`ApplyConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigApplied {
    /// The group's version afterwards.
    pub version: u64,
    /// Whether that is a new version. A request that changes nothing makes none.
    pub is_new: bool,
    /// The options that have changed.
    pub changed: Vec<String>,
}

/// Who asks for a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Writer {
    /// The members' configuration files.
    File,
    /// The members' command lines, which only earlier releases tell from their files.
    Flags,
    /// `config apply`.
    #[default]
    Apply,
    /// `config edit`.
    Edit,
    /// A hub's owner.
    Set,
    /// The Kubernetes operator.
    Operator,
}

impl Writer {
    /// Names these writers in a sentence.
    #[must_use]
    pub fn list(writers: &BTreeSet<Self>) -> String {
        let names = writers.iter().map(|writer| match writer {
            Self::File => "the members' files",
            Self::Flags => "the members' flags",
            Self::Apply => "config apply",
            Self::Edit => "config edit",
            Self::Set => "+set",
            Self::Operator => "the operator",
        });
        Vec::from_iter(names).join(" and ")
    }
}

/// The response to `GET /v1/config/origins`: the owner of each option, as [`Writer::File`], [`Writer::Apply`]
/// or [`Writer::Operator`].
pub type Origins = BTreeMap<String, BTreeSet<Writer>>;

/// `POST /v1/config/edit`, to the leader: changes options, unless another writer owns their document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EditConfig {
    /// The values to set.
    pub config: GroupConfig,
    /// Further options to set. They get their defaults, unless `config` has them.
    pub named: BTreeSet<String>,
    /// With [`Writer::Apply`], each document of which an option is set is replaced whole.
    pub writer: Writer,
    /// Whether the applied document is a member's whole file. Its `service` then supplies nothing unless it has an option.
    pub is_member_file: bool,
    /// Makes this writer the owner of the documents that it supplies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
    /// Ignored. Members and commands of the previous release send it during a rolling upgrade.
    #[serde(skip_serializing)]
    flags: BTreeSet<String>,
    /// Refuse the change unless this is the current version.
    pub if_version: Option<u64>,
    /// A note for the history, at most [`ApplyConfig::COMMENT_BYTES_MAX`] bytes.
    pub comment: String,
    /// Commit nothing. Any member responds to such a request.
    pub dry_run: bool,
    /// Roll the change back after this many seconds, unless `POST /v1/config/confirm` has confirmed it.
    pub try_seconds: Option<u32>,
    /// Keep enforcing the boot server's rules that this change replaces, as former rules. A member asks for that when it
    /// cannot tell whether its file is newer than the group's configuration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_rules: bool,
}

impl EditConfig {
    /// A request of [`Writer::Edit`] that gives the `named` options the values that they have in `wanted`.
    #[must_use]
    pub fn copying(named: impl IntoIterator<Item = String>, wanted: &GroupConfig, take_over: bool) -> Self {
        let mut edit = Self::default();
        (edit.named, edit.writer, edit.take_over) = (named.into_iter().collect(), Writer::Edit, take_over);
        edit.named
            .iter()
            .for_each(|option| edit.config.copy(option, wanted));
        edit
    }
}

/// The response to [`EditConfig`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ConfigEdited {
    /// The group's version afterwards.
    pub version: u64,
    /// Whether that is a new version.
    pub is_new: bool,
    /// The changed options, and owners.
    pub changes: Vec<OptionChange>,
    /// What the change takes away or opens, such as `turns authentication off`.
    pub effects: Vec<String>,
    /// The options of a document that the request does not supply.
    pub kept: Origins,
    /// What the request has supplied in vain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// After a dry run: why the leader would refuse this writer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// `POST /v1/config/files`, to any member: asks it to put its own files into force.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FilesRequest {
    /// Read them again first, as on SIGHUP.
    pub reload: bool,
    /// Take the documents that they state from the commands.
    pub take_over: bool,
    /// Release an edit that is held because it opens or removes something.
    pub confirm: bool,
}

/// The response to [`FilesRequest`]. The files are in force if all lists are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FilesOutcome {
    /// The version that the member runs afterwards.
    pub version: u64,
    /// The group's options that have changed meanwhile.
    pub changes: Vec<OptionChange>,
    /// What needs an administrator.
    pub refused: Vec<String>,
    /// The part of that which [`FilesRequest::confirm`] releases, without the advice to do so.
    pub held: Vec<String>,
    /// What needs the other members' files, or a restart.
    pub waiting: Vec<String>,
}

/// A change of one option. A file appears only as its size, because it may hold secrets, and a certificate with its expiry
/// and keyprint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OptionChange {
    /// The option's name.
    pub option: String,
    /// Its value before; `None` for its default.
    pub from: Option<serde_json::Value>,
    /// Its value afterwards; `None` for its default.
    pub to: Option<serde_json::Value>,
}

impl OptionChange {
    /// The changes from one configuration to the next.
    #[must_use]
    pub fn between(current: &GroupConfig, next: &GroupConfig) -> Vec<Self> {
        let change = |option: String| {
            let [from, to] = [current, next].map(|config| match config.files.get(&option) {
                Some(file) => {
                    let certificate = Some(file).filter(|_| option == CERTIFICATE[1]);
                    let certificate = certificate.and_then(|file| base::pem::describe_certificate(file));
                    Some(
                        certificate
                            .unwrap_or_else(|| format!("a file of {} bytes", file.len()))
                            .into(),
                    )
                }
                None => config.options.get(&option).cloned(),
            });
            Self { option, from, to }
        };
        next.changes(current).into_iter().map(change).collect()
    }
}

/// One entry of `GET /v1/config/history`, which lists the newest versions, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigRevision {
    /// Counts from 1.
    pub version: u64,
    /// When the version was committed, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The comment of its [`ApplyConfig`].
    pub comment: String,
    /// The options that it changed.
    pub changed: Vec<String>,
}

/// The response to `GET /v1/keys`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeysStatus {
    /// Whether the member's newest secret or admin token is not in force yet, or the previous one still is.
    pub is_rotating: bool,
}
