//! Generates the iPXE scripts of profiles and assignments. Pure.
//!
//! iPXE resolves a relative URL against the running script's own, so the scripts name neither server nor protocol.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use tftp_core::inventory::{Choice, Device, Identity, PROFILE_SCRIPT};
use tftp_core::state::TftpState;

use crate::boot::offer::effective_choice;
use crate::boot::{Boot, Ticket};

/// The content of [`START`](super::START). It retries for about two minutes, because iPXE resumes no HTTP download
/// after a failover. Status 1 makes UEFI try its next boot entry. ProxyDHCP's option 210 has the URL of the HTTP port.
pub const START: &str = "#!ipxe
set quorate-device ${netX/mac:hexraw}_${uuid}_${serial:hexraw}
set quorate-tries:int8 0
:again
imgfree
clear quorate-once
chain --timeout 5000 ${proxydhcp/210:string}select/${quorate-device} && exit 1 ||
imgfetch --timeout 1000 ${proxydhcp/210:string}for/${quorate-device}/failed/${errno} ||
inc quorate-tries
iseq ${quorate-tries} 30 && exit 1 ||
sleep 1
goto again
";

/// The content of [`LOCAL`](super::LOCAL). It starts nothing, because only the firmware knows which system is the
/// machine's own.
pub const LOCAL: &str = "#!ipxe\n# The firmware continues with its boot order.\n";

/// The name of a profile's script in a one-time boot. No stored file can take its place and skip the confirmation.
pub const ONCE_SCRIPT: &str = "quorate-once.ipxe";

/// Reports that a profile is loaded. A one-time boot waits until the group has recorded that, and retries with the same
/// ticket, because the group may have recorded it already. The response is freed because Linux would receive it as an
/// initrd.
const CONFIRM: &str = "isset ${quorate-once} || goto always
set quorate-reports:int8 0
:report
imgfetch --timeout 5000 --name receipt ../../booted/${quorate-once} && goto reported ||
imgfetch --timeout 1000 --name receipt ../../void/${quorate-once} && exit 1 ||
inc quorate-reports
iseq ${quorate-reports} 30 && exit 1 ||
sleep 1
goto report
:always
imgfetch --timeout 1000 --name receipt ../../started || goto run
:reported
imgfree receipt
:run
";

/// Maximum length of a kernel command line in bytes. Linux truncates it at 2048 on x86 and arm64, including the
/// `initrd=` arguments that the script adds.
const CMDLINE_BYTES_MAX: usize = 1900;

/// Why text cannot be a kernel command line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCmdline {
    /// iPXE would interpret this word, and has no quoting.
    #[error("iPXE cannot pass `{0}` to a kernel, because it is part of iPXE's script syntax")]
    Syntax(String),
    /// It has this many bytes, which is too many.
    #[error("the kernel command line has {0} bytes, and the limit is {CMDLINE_BYTES_MAX}")]
    TooLong(usize),
}

/// A kernel command line that iPXE passes on word for word. iPXE expands its settings in it, such as `${net0/mac}`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cmdline(String);

impl FromStr for Cmdline {
    type Err = InvalidCmdline;

    fn from_str(text: &str) -> Result<Self, InvalidCmdline> {
        let words: Vec<_> = text.split_ascii_whitespace().collect();
        let is_syntax = |word: &&&str| {
            matches!(**word, "||" | "&&" | ";")
                || word.starts_with('#')
                || word.ends_with('\\')
                || word.contains(char::is_control)
        };
        if let Some(word) = words.iter().find(is_syntax) {
            return Err(InvalidCmdline::Syntax(word.escape_debug().to_string()));
        }
        match words.join(" ") {
            line if line.len() > CMDLINE_BYTES_MAX => Err(InvalidCmdline::TooLong(line.len())),
            line => Ok(Self(line)),
        }
    }
}

impl fmt::Display for Cmdline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a command line is a Jinja template, which is checked only once it is rendered.
#[must_use]
pub fn is_template(cmdline: &str) -> bool {
    cmdline.contains("{{") || cmdline.contains("{%")
}

/// The script of a profile that boots a kernel. The files are named relative to the profile's directory.
#[must_use]
pub fn kernel_profile(kernel: &str, initrds: &[String], cmdline: &Cmdline) -> String {
    // The script names the initrds. Under UEFI, Linux fails if its command line names one that was not loaded.
    let words = cmdline.0.split(' ').filter(|word| !word.starts_with("initrd="));
    let cmdline = Cmdline(Vec::from_iter(words).join(" "));
    format!("{}{CONFIRM}boot\n", kernel_loads(kernel, initrds, &cmdline))
}

pub(crate) fn kernel_loads(kernel: &str, initrds: &[String], cmdline: &Cmdline) -> String {
    let (mut arguments, mut loads) = (String::new(), String::new());
    for (index, initrd) in initrds.iter().enumerate() {
        // Under UEFI, Linux loads the initrds that its command line names.
        write!(arguments, " initrd=initrd{index}").ok();
        writeln!(loads, "initrd --timeout 5000 --name initrd{index} {initrd}").ok();
    }
    let kernel = format!("kernel --timeout 5000 {kernel}{arguments} {cmdline}");
    format!("#!ipxe\n{}\n{loads}", kernel.trim_end())
}

/// The script of a profile that runs an administrator's own iPXE script, named relative to the profile's directory.
///
/// A one-time boot is confirmed before that script loads anything. If it fails, it therefore runs again with the same
/// ticket: a new request for the assignment would find it used up.
#[must_use]
pub fn script_profile(script: &str) -> String {
    format!(
        "#!ipxe
set quorate-runs:int8 0
:load
imgfree
imgload --timeout 5000 --name profile {script} || goto retry
{CONFIRM}imgexec profile && exit 0 ||
:retry
isset ${{quorate-once}} || exit 1
imgfetch --timeout 1000 ../../failed/${{errno}} ||
inc quorate-runs
iseq ${{quorate-runs}} 30 && exit 1 ||
sleep 1
goto load
"
    )
}

/// The response to `select/…`. `nonce` must be random: it tells this boot's ticket from all others.
#[must_use]
pub fn selection(state: &TftpState, identity: &Identity, nonce: u64) -> String {
    let run = |profile, script, ticket| {
        let identity = identity.clone();
        let boot = Boot { identity, ticket };
        format!("chain --timeout 5000 ../for/{boot}/profiles/{profile}/{script}\n")
    };
    match effective_choice(state, identity) {
        Choice::Always(profile) => format!("#!ipxe\n{}", run(profile, PROFILE_SCRIPT, None)),
        Choice::Once(profile, generation) => {
            let nonce = state.inventory().nonce(identity, nonce);
            let ticket = Ticket { generation, nonce };
            format!(
                "#!ipxe\nset quorate-once {ticket}\n{}",
                run(profile, ONCE_SCRIPT, Some(ticket))
            )
        }
        Choice::Script(device) => format!("#!ipxe\nchain --timeout 5000 ../devices/{}\n", device.file_name()),
        Choice::Local | Choice::Held(_) | Choice::Conflict(_) => LOCAL.to_owned(),
        Choice::Unknown | Choice::RaspberryPi => "#!ipxe\n".to_owned(),
    }
}

/// The response to `devices/DEVICE`, which an administrator's own scripts may chain; `None` if nothing is assigned.
pub(crate) fn assignment(device: &Device, choice: &Choice) -> Option<String> {
    const IDENTITY: &str = "${netX/mac:hexraw}_${uuid}_${serial:hexraw}";
    let chain = |url: &str| Some(format!("#!ipxe\nchain --timeout 5000 ../{url}\n"));
    match choice {
        Choice::Unknown | Choice::Script(_) => None,
        Choice::Always(profile) if *device == Device::Default => {
            chain(&format!("profiles/{profile}/{PROFILE_SCRIPT}"))
        }
        Choice::Always(profile) => chain(&format!("for/{IDENTITY}/profiles/{profile}/{PROFILE_SCRIPT}")),
        Choice::Once(..) => chain(&format!("select/{IDENTITY}")),
        Choice::Local | Choice::RaspberryPi | Choice::Held(_) | Choice::Conflict(_) => Some(LOCAL.to_owned()),
    }
}
