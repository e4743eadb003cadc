//! Generates the iPXE scripts of profiles and assignments. Pure.
//!
//! iPXE resolves a relative URL against the running script's own, so the scripts name neither server nor protocol.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use super::{Device, PROFILES};

/// The content of [`START`](super::START). It retries for about two minutes, because iPXE resumes no HTTP download
/// after a failover. Status 1 makes UEFI try its next boot entry. ProxyDHCP's option 210 has the URL of the HTTP port.
pub const START: &str = "#!ipxe
set quorate-device ${netX/mac:hexraw}_${uuid}_${serial:hexraw}
set quorate-tries:int8 0
:again
imgfree
clear quorate-once
chain --timeout 5000 ${proxydhcp/210:string}select/${quorate-device} && exit 1 ||
inc quorate-tries
iseq ${quorate-tries} 30 && exit 1 ||
sleep 1
goto again
";

/// Reports that a one-time profile is loaded, and waits until the group has recorded it. The response is freed because
/// Linux would receive it as an initrd.
const CONFIRM: &str = "isset ${quorate-once} || goto run
set quorate-reports:int8 0
:report
imgfetch --timeout 5000 --name receipt ../../booted/${quorate-once} && goto reported ||
inc quorate-reports
iseq ${quorate-reports} 30 && exit 1 ||
sleep 1
goto report
:reported
imgfree receipt
:run
";

/// Maximum length of a profile's name in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum length of a kernel command line in bytes. Linux truncates it at 2048 on x86 and arm64, including the
/// `initrd=` arguments that the script adds.
const CMDLINE_BYTES_MAX: usize = 1900;

/// The name of a profile: 1 to 64 ASCII letters, digits, `-`, `_` or `.`, starting with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProfileName(String);

/// Why a profile cannot be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProfile {
    /// The text is no [`ProfileName`], or is reserved.
    #[error(
        "a profile's name must have 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` or `.`, must start with a letter \
         or digit, and must not be `local` or `raspberry-pi`"
    )]
    Name,
    /// iPXE would interpret this word of the kernel command line, and has no quoting.
    #[error("iPXE cannot pass `{0}` to a kernel, because it is part of iPXE's script syntax")]
    Syntax(String),
    /// The kernel command line has this many bytes, which is too many.
    #[error("the kernel command line has {0} bytes, and the limit is {CMDLINE_BYTES_MAX}")]
    TooLong(usize),
}

impl ProfileName {
    /// The prefix of this profile's files.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{PROFILES}{self}/")
    }

    /// The profile's script. The profile exists once this file does.
    #[must_use]
    pub fn script_path(&self) -> String {
        format!("{}boot.ipxe", self.directory())
    }
}

impl FromStr for ProfileName {
    type Err = InvalidProfile;

    fn from_str(name: &str) -> Result<Self, InvalidProfile> {
        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(is_name_character)
            && !matches!(name, "local" | "raspberry-pi");
        is_valid
            .then(|| Self(name.to_owned()))
            .ok_or(InvalidProfile::Name)
    }
}

impl fmt::Display for ProfileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a character may appear in the names of profiles and their files, which are part of URLs and scripts.
#[must_use]
pub const fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.')
}

/// A kernel command line that iPXE passes on word for word. iPXE expands its settings in it, such as `${net0/mac}`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cmdline(String);

impl FromStr for Cmdline {
    type Err = InvalidProfile;

    fn from_str(text: &str) -> Result<Self, InvalidProfile> {
        let words: Vec<_> = text.split_ascii_whitespace().collect();
        let is_syntax = |word: &&&str| {
            matches!(**word, "||" | "&&" | ";")
                || word.starts_with('#')
                || word.ends_with('\\')
                || word.contains(char::is_control)
        };
        if let Some(word) = words.iter().find(is_syntax) {
            return Err(InvalidProfile::Syntax(word.escape_debug().to_string()));
        }
        match words.join(" ") {
            line if line.len() > CMDLINE_BYTES_MAX => Err(InvalidProfile::TooLong(line.len())),
            line => Ok(Self(line)),
        }
    }
}

/// The script of a profile that boots a kernel. The files are named relative to the profile's directory.
#[must_use]
pub fn kernel_profile(kernel: &str, initrds: &[String], cmdline: &Cmdline) -> String {
    let (mut arguments, mut loads) = (String::new(), String::new());
    for (index, initrd) in initrds.iter().enumerate() {
        // Under UEFI, Linux loads the initrds that its command line names.
        write!(arguments, " initrd=initrd{index}").ok();
        writeln!(loads, "initrd --timeout 5000 --name initrd{index} {initrd}").ok();
    }
    let kernel = format!("kernel --timeout 5000 {kernel}{arguments} {}", cmdline.0);
    format!("#!ipxe\n{}\n{loads}{CONFIRM}boot\n", kernel.trim_end())
}

/// The script of a profile that runs an administrator's own iPXE script, named relative to the profile's directory.
#[must_use]
pub fn script_profile(script: &str) -> String {
    format!("#!ipxe\nimgload --timeout 5000 --name profile {script}\n{CONFIRM}imgexec profile\n")
}

/// What a device boots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assignment {
    /// Its local disk. ProxyDHCP does not answer it, and the default profile does not apply.
    Local,
    /// The files that a Raspberry Pi's firmware requests under names of its own.
    RaspberryPi,
    /// This profile, at every boot.
    Always(ProfileName),
    /// This profile. The assignment becomes [`Assignment::Local`] when the device has loaded it.
    Once(ProfileName),
}

impl Assignment {
    /// The content of the file that assigns this to `device`.
    #[must_use]
    pub fn script(&self, device: &Device) -> String {
        let run = |profile: &ProfileName| format!("chain --timeout 5000 ../profiles/{profile}/boot.ipxe\n");
        match self {
            Self::Local => "#!ipxe\n# The firmware boots the local disk.\n".to_owned(),
            Self::RaspberryPi => "#!ipxe\n# The firmware of a Raspberry Pi loads its own files.\n".to_owned(),
            Self::Always(profile) => format!("#!ipxe\n{}", run(profile)),
            Self::Once(profile) => {
                format!(
                    "#!ipxe\nset quorate-once {}\n{}",
                    device.file_name(),
                    run(profile)
                )
            }
        }
    }

    /// The inverse of [`Assignment::script`]; `None` for a script that an administrator wrote.
    #[must_use]
    pub fn parse(script: &[u8], device: &Device) -> Option<Self> {
        let script = str::from_utf8(script).ok()?;
        let profile = script.split('/').nth(2).and_then(|name| name.parse().ok());
        let profiles = [profile.clone().map(Self::Always), profile.map(Self::Once)];
        let mut candidates = profiles
            .into_iter()
            .flatten()
            .chain([Self::Local, Self::RaspberryPi]);
        candidates.find(|candidate| candidate.script(device) == script)
    }

    /// The profile that is assigned, if any.
    #[must_use]
    pub const fn profile(&self) -> Option<&ProfileName> {
        match self {
            Self::Local | Self::RaspberryPi => None,
            Self::Always(profile) | Self::Once(profile) => Some(profile),
        }
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("local"),
            Self::RaspberryPi => f.write_str("raspberry-pi"),
            Self::Always(profile) => profile.fmt(f),
            Self::Once(profile) => write!(f, "{profile} (once)"),
        }
    }
}
