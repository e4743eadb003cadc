//! A boot profile: what a machine starts, and the files that belong to it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::inventory::PROFILES;

/// Maximum length of the name of a profile or device, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 64;
/// The name of the script that runs a profile, relative to its directory.
pub const PROFILE_SCRIPT: &str = "boot.ipxe";

/// The name of a profile: 1 to 64 ASCII letters, digits, `-`, `_` or `.`, starting with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProfileName(String);

/// The error for text that is no [`ProfileName`], or is reserved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a profile's name must have 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` or `.`, must start with a letter or \
     digit, and must not be `local` or `raspberry-pi`"
)]
pub struct InvalidProfileName;

/// A profile. Its files are ordinary files in [`ProfileName::directory`], and are named relative to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The program that the firmware loads first.
    pub loader: Loader,
    /// What that program starts.
    pub start: Start,
    /// The attached files, by the names under which machines request them.
    pub files: BTreeMap<String, Attachment>,
    /// Whether the name was derived from the content. Such a profile goes when another takes its last device.
    pub is_unnamed: bool,
}

/// A profile's first boot loader. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loader {
    /// The group's iPXE.
    Ipxe,
    /// The attached shim and GRUB, for Secure Boot.
    Shim,
    /// The attached file of this name. It cannot confirm a one-time boot.
    File(String),
}

/// What a profile's loader starts. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// A kernel.
    Kernel {
        /// The kernel's file.
        kernel: String,
        /// The files of the initrds, in order.
        initrds: Vec<String>,
        /// The command line, as the administrator gave it.
        cmdline: String,
        /// If the command line is a template: the file that has the same text.
        cmdline_template: Option<String>,
    },
    /// The iPXE script of this name, which is attached or stored.
    Script(String),
    /// Whatever a [`Loader::File`] finds by itself.
    Nothing,
}

/// A file that is attached to a profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The file that holds its content.
    pub stored: String,
    /// Whether it is rendered for each device.
    pub is_template: bool,
}

impl ProfileName {
    /// The prefix of this profile's files.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{PROFILES}{self}/")
    }

    /// The script that runs the profile. The server generates it, unless an administrator has stored one.
    #[must_use]
    pub fn script_path(&self) -> String {
        format!("{}{PROFILE_SCRIPT}", self.directory())
    }
}

impl Profile {
    /// The stored files that are rendered for each device: attached ones, and the command line.
    pub fn templates(&self) -> impl Iterator<Item = &String> {
        let cmdline = match &self.start {
            Start::Kernel { cmdline_template, .. } => cmdline_template.as_ref(),
            Start::Script(_) | Start::Nothing => None,
        };
        let attached = self.files.values().filter(|file| file.is_template);
        attached.map(|file| &file.stored).chain(cmdline)
    }

    /// The stored files that no client may read: the templates, and what they include.
    pub fn sources(&self) -> impl Iterator<Item = &String> {
        let included = self
            .files
            .iter()
            .filter(|(name, file)| !file.is_template && is_source_name(name));
        self.templates().chain(included.map(|(_, file)| &file.stored))
    }

    /// Attaches the plain file `name` as `NAME.j2` instead, which makes it a source. Returns its stored file if it has moved.
    pub fn make_source(&mut self, name: &str) -> Option<String> {
        let (file, source) = (self.files.get(name)?.clone(), format!("{name}{SOURCE_EXTENSION}"));
        if self.sources().any(|own| *own == file.stored) || self.files.contains_key(&source) {
            return None;
        }
        self.files.remove(name);
        self.files.insert(source, file.clone());
        Some(file.stored)
    }

    /// The paths of [`Profile::stored_files`], if the profile has this name.
    #[must_use]
    pub fn paths(&self, name: &ProfileName) -> BTreeSet<String> {
        self.stored_files()
            .map(|file| format!("{}{file}", name.directory()))
            .collect()
    }

    /// The stored files that the profile needs.
    pub fn stored_files(&self) -> impl Iterator<Item = &String> {
        let started: Vec<_> = match &self.start {
            Start::Kernel {
                kernel,
                initrds,
                cmdline_template,
                ..
            } => [kernel]
                .into_iter()
                .chain(initrds)
                .chain(cmdline_template)
                .collect(),
            Start::Script(script) if !self.files.contains_key(script) => vec![script],
            Start::Script(_) | Start::Nothing => Vec::new(),
        };
        started
            .into_iter()
            .chain(self.files.values().map(|file| &file.stored))
    }
}

impl FromStr for ProfileName {
    type Err = InvalidProfileName;

    fn from_str(name: &str) -> Result<Self, InvalidProfileName> {
        (is_name(name) && !matches!(name, "local" | "raspberry-pi"))
            .then(|| Self(name.to_owned()))
            .ok_or(InvalidProfileName)
    }
}

impl fmt::Display for ProfileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a profile's file has the extension of templates, also before another one, as in an editor's `ks.cfg.j2.bak`.
#[must_use]
pub fn is_source_name(name: &str) -> bool {
    let file = name.rsplit('/').next().unwrap_or(name);
    let mut after = file.split(SOURCE_EXTENSION).skip(1);
    after.any(|rest| !rest.starts_with(|next: char| next.is_ascii_alphanumeric()))
}

/// Whether a character may appear in the names of devices, profiles and their files, which are part of URLs and scripts.
#[must_use]
pub const fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.')
}

pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(is_name_character)
}

const SOURCE_EXTENSION: &str = ".j2";
