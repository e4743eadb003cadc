//! The configuration that a member runs: its own file, overridden by the group's configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use base::TextInput;
use operator_api::MemberConfig;
use operator_api::config::group::{
    CLIENT_CRL, GroupConfig, HTTP_LISTEN, KIND, MAP_FILE, SOURCES, STORED, Scope, placeholder,
};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{Declaration, Deployment, Document, ServiceKind};
use serde_json::Value;

use crate::config::client_cas;
use crate::config::effects::{CLIENT_HOSTS, READ_RULES, USERS};
use crate::config::owners::{Owner, Owners};

/// Maximum size of a file that an option names, in bytes. The group stores less; this keeps a wrong file out of memory.
pub(super) const FILE_BYTES_MAX: u64 = 16 << 20;

/// What a process does in its group, which decides the options that apply to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Votes and serves clients.
    Member,
    /// Only votes.
    Witness,
    /// An edge cache, which only serves clients.
    Cache,
}

impl Part {
    /// Whether the group's value of `option` applies to this process.
    pub(super) fn takes(self, kind: ServiceKind, option: &str, is_managed: bool) -> bool {
        let declared = Declaration::of(kind, option);
        match self {
            Self::Member => true,
            Self::Witness => declared.is_some_and(|declared| declared.applies_to_witnesses),
            // An edge cache gets the group's tokens in another way. A tokens file of its own narrows them.
            Self::Cache if option == "service.tokensFile" => is_managed,
            Self::Cache => !declared.is_some_and(|declared| declared.is_members_only),
        }
    }
}

/// A member's configuration, with the content of the files that the group stores.
#[derive(Clone)]
pub struct Effective {
    /// All options in force.
    pub config: MemberConfig,
    /// The content of each stored file, by its option.
    files: BTreeMap<String, Arc<str>>,
    /// See [`Effective::guards()`].
    pub(super) guards: Vec<ReadRules>,
    /// The options in an edge cache's file that a command has replaced.
    pub(super) ignored: Vec<String>,
    /// The names of the revoked tokens that the tokens file lists.
    pub revoked: BTreeSet<String>,
    /// Whether a store admits only clients with TLS and a credential.
    pub is_closed: bool,
    /// The CA of a closed store; `None` until its group has made one.
    pub authority: Option<keys::Authority>,
}

impl Effective {
    /// The configuration of a member that runs from its own file.
    pub const fn own(config: MemberConfig) -> Self {
        Self {
            config,
            files: BTreeMap::new(),
            guards: Vec::new(),
            ignored: Vec::new(),
            revoked: BTreeSet::new(),
            is_closed: false,
            authority: None,
        }
    }

    /// Combines a member's file with the group's configuration, and validates the options.
    pub(super) fn of(
        own: &MemberConfig,
        group: Option<&GroupConfig>,
        owners: &Owners,
        part: Part,
    ) -> anyhow::Result<Self> {
        let Some(mut group) = group.cloned() else {
            return Ok(Self::own(own.clone()));
        };
        let named = GroupConfig::of_member(own, false);
        // The operator writes a cache's file from the same resource as the group's options.
        let is_cache = part == Part::Cache && !group.is_managed;
        let stays = |option: &str| {
            is_cache
                && option != CLIENT_HOSTS
                && !client_cas::OPTIONS.contains(&option)
                && named.options.contains_key(option)
                && !owners.is_commanded(option)
        };
        let (mut guards, mut ignored) = (Vec::new(), Vec::new());
        if is_cache {
            guards = cache_guards(&named, &group, &stays);
            narrow_hosts(&mut group, &named)?;
            ignored = named.changes(&group);
            ignored.retain(|option| {
                owners.began_with_files
                    && named.options.contains_key(option)
                    && !only_refuses(option, &named, &group)
                    && !stays(option)
                    && part.takes(own.service.kind(), option, false)
            });
        }
        if !owners.is_commanded(SOURCES) {
            use_own_directories(&mut group, &named);
        }
        let config = group.overlay_on(own, |option, scope| {
            let is_own = scope == Scope::Restart || part == Part::Cache && !READ_RULES.contains(&option);
            let is_unstored = client_cas::OPTIONS.contains(&option) && !group.options.contains_key(option);
            !(stays(option) || is_unstored || is_own && is_left_to_file(option, own, &group, owners))
                && part.takes(own.service.kind(), option, group.is_managed)
        });
        let config = config.map_err(|why| anyhow!(why))?;
        crate::config::file::validate(&config)?;
        let files = group
            .files
            .into_iter()
            .map(|(option, text)| (option, text.into()));
        Ok(Self {
            files: files.collect(),
            guards,
            ignored,
            ..Self::own(config)
        })
    }

    /// The configuration with which a service starts that may serve no client. It has no virtual IP, no source and no file.
    pub(super) fn closed(own: &MemberConfig) -> Self {
        let mut nothing = GroupConfig::of_member(own, own.deployment() == Deployment::Pod);
        nothing.options.retain(|option, _| option == KIND);
        let config = nothing.overlay_on(own, |_, scope| scope == Scope::Live);
        Self::own(config.unwrap_or_else(|_| own.clone()))
    }

    /// As much of `wanted` as a member that runs `self` can adopt without a restart.
    pub(super) fn changed_to(&self, wanted: &Self) -> anyhow::Result<Self> {
        let config = GroupConfig::of_member(&wanted.config, false)
            .overlay_on(&self.config, |_, scope| scope == Scope::Live);
        Ok(Self {
            config: config.map_err(|why| anyhow!(why))?,
            ..wanted.clone()
        })
    }

    /// The further rules that must allow each download from a boot server: the group's former rules, and on an edge cache
    /// with rules of its own, these and the group's. Each set has the prefix of its files, and a configuration with only its rules.
    pub fn guards(&self) -> anyhow::Result<Vec<(&str, Self)>> {
        let blank: MemberConfig = serde_json::from_value(placeholder(self.config.service.kind()))?;
        let guards = self.guards.iter().map(|set| {
            let config = set.config.overlay_on(&blank, |option, _| {
                ReadRules::OPTIONS.contains(&option) || option == USERS
            });
            let mut guard = Self::own(config.map_err(|why| anyhow!(why))?);
            let files = set.config.files.iter();
            guard
                .files
                .extend(files.map(|(option, text)| (option.clone(), text.as_str().into())));
            Ok((set.prefix.as_str(), guard))
        });
        guards.collect()
    }

    /// Where to read the file that `option` names with `path`.
    pub fn input(&self, option: &str, path: &Path) -> TextInput {
        match self.files.get(option).filter(|_| path == Path::new(STORED)) {
            Some(text) => TextInput::Memory {
                name: format!("the group's {option}"),
                text: text.clone(),
            },
            None => path.into(),
        }
    }

    /// The group's options in this configuration, with the content of their files. Blocks while it reads them.
    pub(super) fn exported(&self, is_managed: bool) -> anyhow::Result<GroupConfig> {
        let mut group = GroupConfig::of_member(&self.config, is_managed);
        let inputs = group
            .file_options()
            .map(|(option, path)| (option, self.input(option, Path::new(path))));
        for (option, input) in Vec::from_iter(inputs) {
            group.store(option, stored_text(option, &input)?);
        }
        Ok(group)
    }
}

/// Whether a process takes `option` from its `own` file, if that needs a restart or the process is an edge cache. So an edit
/// takes effect with that restart, before the log has it.
pub(super) fn is_left_to_file(
    option: &str,
    own: &MemberConfig,
    group: &GroupConfig,
    owners: &Owners,
) -> bool {
    let is_of_commands =
        Document::of(option).is_some_and(|document| owners.of(document, group) == Some(Owner::Commands));
    // The members on one machine need their own ports.
    let is_own_port = || option == HTTP_LISTEN && GroupConfig::of_member(own, false).has(HTTP_LISTEN);
    !owners.is_commanded(option)
        && (!is_of_commands || own.cache.is_some() || own.deployment() == Deployment::Local || is_own_port())
}

/// The sets of rules that an edge cache enforces besides the mixture that it runs: its `own` and the group's, each with its
/// users. `stays` says whether the mixture has the cache's value of an option.
fn cache_guards(own: &GroupConfig, group: &GroupConfig, stays: &dyn Fn(&str) -> bool) -> Vec<ReadRules> {
    let set = |rules: &GroupConfig, users: &GroupConfig| {
        let mut set = ReadRules::of(rules)?;
        set.config.copy(MAP_FILE, rules);
        set.config.copy(USERS, users);
        Some(set)
    };
    let has_users = own.options.contains_key(USERS);
    let is_of_group = |option: &str| {
        !stays(option)
            && (own.options.contains_key(option) || option != USERS && group.options.contains_key(option))
    };
    let of_group = set(group, group).filter(|_| READ_RULES.into_iter().any(stays));
    // A users file without rules narrows the group's.
    let own = set(own, own).or_else(|| set(group, own).filter(|_| has_users));
    let own = own.filter(|_| READ_RULES.into_iter().any(is_of_group));
    of_group.into_iter().chain(own).collect()
}

/// Whether an option in an edge cache's `own` file has its whole effect as a guard, because it chooses no other file than the
/// group's does.
fn only_refuses(option: &str, own: &GroupConfig, group: &GroupConfig) -> bool {
    let is_kept = |rule: &Value| {
        rule["to"].is_null() && rule["template"].is_null() || group.items(option).any(|other| other == rule)
    };
    [USERS, CLIENT_HOSTS].contains(&option)
        || client_cas::OPTIONS.contains(&option)
        || ReadRules::of(&own.only(option)).is_some() && own.items(option).all(is_kept)
}

/// Leaves only the clients' host names that an edge cache's `own` file allows too.
fn narrow_hosts(group: &mut GroupConfig, own: &GroupConfig) -> anyhow::Result<()> {
    if own.options.contains_key(CLIENT_HOSTS) {
        let allowed = Vec::from_iter(group.items(CLIENT_HOSTS));
        let both = Vec::from_iter(
            own.items(CLIENT_HOSTS)
                .filter(|host| allowed.is_empty() || allowed.contains(host))
                .cloned(),
        );
        ensure!(
            !both.is_empty(),
            "the group allows none of this edge cache's {CLIENT_HOSTS}"
        );
        group.options.insert(CLIENT_HOSTS.to_owned(), both.into());
    }
    Ok(())
}

/// Reads the file of `option` as the text that the group stores.
pub(super) fn stored_text(option: &str, input: &TextInput) -> anyhow::Result<String> {
    let bytes = input
        .read(FILE_BYTES_MAX)
        .with_context(|| format!("{option}: reading {input}"))?;
    if option == MAP_FILE {
        return Ok(base::bytes::escape(&bytes).into_owned());
    }
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(der) if option == CLIENT_CRL => Ok(pem::encode(&pem::Pem::new("X509 CRL", der.into_bytes()))),
        Err(_) => Err(anyhow!("{option}: {input} is not text in UTF-8")),
    }
}

/// Each machine's file may keep a source's files in another place.
fn use_own_directories(group: &mut GroupConfig, own: &GroupConfig) {
    for source in group
        .options
        .get_mut(SOURCES)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let mut own = own
            .options
            .get(SOURCES)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let own = own
            .find(|own| own["name"] == source["name"])
            .and_then(|own| own.get("directory"));
        if let Some((directory, own)) = source.get_mut("directory").zip(own) {
            directory.clone_from(own);
        }
    }
}

/// The group's options in a member's file, and those whose files cannot be read, each with the reason.
pub(super) type Reading = (GroupConfig, Vec<(&'static str, String)>);

pub(super) fn read_own_files(own: &MemberConfig) -> Reading {
    let (mut named, mut unreadable) = (GroupConfig::of_member(own, false), Vec::new());
    for (option, path) in named.clone().file_options() {
        match stored_text(option, &Path::new(path).into()) {
            Ok(text) => named.store(option, text),
            Err(error) => unreadable.push((option, format!("{error:#}"))),
        }
    }
    (named, unreadable)
}
