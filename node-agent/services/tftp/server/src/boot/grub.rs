//! Generates the scripts for a distribution's signed GRUB, which shim starts under Secure Boot. Pure.
//!
//! ```text
//! PREFIX/grub.cfg                      stored, where that GRUB looks for it: runs ENTRY_LINE
//! quorate-boot/start.grub              states the machine's identity, and retries after a failure
//! quorate-boot/for/IDENTITY/grub.cfg   the assignment: loads the profile, confirms a one-time boot, and starts it
//! ```
//!
//! GRUB's `source` succeeds whatever the script does, so an assignment without a kernel sets `quorate_next`.

use std::fmt::Write as _;

use tftp_core::inventory::ProfileName;

use crate::boot::script::Cmdline;
use crate::boot::{Platform, ROOT};

/// The attached file that the firmware loads.
pub const SHIM: &str = "shim.efi";
/// The name of GRUB's configuration, and of a machine's assignment below `for/IDENTITY/`.
pub const CONFIG: &str = "grub.cfg";
/// The name of [`start`]'s script below [`ROOT`].
pub(crate) const START: &str = "start.grub";
/// The line that leads GRUB to the profiles. It returns for a machine without an assignment.
pub const ENTRY_LINE: &str = "source /quorate-boot/start.grub";
/// The assignment of a machine that boots its local disk.
pub const LOCAL: &str = "set quorate_next=disk\n";
/// The assignment of a machine for which GRUB has nothing to do.
pub const UNASSIGNED: &str = "set quorate_next=return\n";

/// One word for each try of a request, since GRUB cannot count. A try takes about 30 s if the server is unreachable.
const TRIES: &str = "1 2 3 4 5 6 7 8 9 10";
/// Maximum length in bytes of what GRUB passes to Linux on x86 and arm64. It drops further words silently.
const PASSED_BYTES_MAX: usize = 2047;

/// Why GRUB cannot pass a command line on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnfitCmdline {
    /// Some builds of GRUB put a backslash before this character, and others do not.
    #[error("GRUB cannot pass the character {0} to a kernel unchanged")]
    Character(char),
    /// It names one of iPXE's settings.
    #[error("GRUB does not expand iPXE's `${{…}}`: use a template, such as `{{{{ mac }}}}`")]
    IpxeSetting,
    /// With the kernel's path, it has this many bytes.
    #[error("with the kernel's path, the command line has {0} bytes, and GRUB's limit is {PASSED_BYTES_MAX}")]
    TooLong(usize),
}

/// The attached file that shim loads on this platform; `None` if no distribution has a shim for it.
#[must_use]
pub const fn program(platform: Platform) -> Option<&'static str> {
    match platform {
        Platform::UefiX64 => Some("grubx64.efi"),
        Platform::UefiArm64 => Some("grubaa64.efi"),
        Platform::Bios | Platform::UefiX86 | Platform::UefiArm32 => None,
    }
}

/// The configuration of a GRUB that has no other task.
#[must_use]
pub fn entry() -> String {
    format!("{ENTRY_LINE}\nexit 1\n")
}

/// The first script. If the profile fails at every try, it returns to the firmware, as iPXE does.
pub(crate) fn start() -> String {
    let mut digits = String::new();
    for character in ' '..='~' {
        let quoted = character.to_string().replace('\'', r"'\''");
        let code = u32::from(character);
        writeln!(
            digits,
            r#"  if [ "x$quorate_character" = 'x{quoted}' ]; then set quorate_digits={code:02x}; fi"#
        )
        .ok();
    }
    // The `x` keeps a serial number from being read as an option or an operator.
    format!(
        r#"if [ "$grub_platform" = efi ]; then
smbios --type 1 --get-uuid 8 --set quorate_uuid
smbios --type 1 --get-string 7 --set quorate_rest
set quorate_serial=
while regexp --set 1:quorate_character --set 2:quorate_rest '^x(.)(.*)$' "x$quorate_rest"; do
  set quorate_digits=unknown
{digits}  set quorate_serial="$quorate_serial$quorate_digits"
done
set quorate_view="($root)/{ROOT}for/${{net_default_mac}}_${{quorate_uuid}}_$quorate_serial"
set quorate_next=
for quorate_try in {TRIES}; do
  source "$quorate_view/{CONFIG}"
  if [ -n "$quorate_next" ]; then break; fi
  sleep 2
done
if [ "$quorate_next" != return ]; then exit 1; fi
fi
"#
    )
}

/// The assignment that boots a profile's kernel. With a `ticket`, the kernel starts only after the group has confirmed
/// it. The ticket is retried, because the group may have recorded it already.
///
/// # Errors
/// See [`UnfitCmdline`].
pub fn kernel_profile(
    profile: &ProfileName,
    (kernel, initrds): (&str, &[String]),
    cmdline: &Cmdline,
    ticket: Option<&str>,
) -> Result<String, UnfitCmdline> {
    let path = |file: &str| format!("/{}{file}", profile.directory());
    let linux = [vec![path(kernel)], words(&cmdline.to_string())?].concat();
    let passed = "BOOT_IMAGE=".len() + linux.join(" ").len();
    if passed > PASSED_BYTES_MAX {
        return Err(UnfitCmdline::TooLong(passed));
    }
    let initrd = match initrds {
        [] => "true".to_owned(),
        _ => format!("initrd{}", quoted(initrds.iter().map(|initrd| path(initrd)))),
    };
    // `cat` fails if the server refuses the name.
    let start = match ticket {
        None => "  cat \"$quorate_view/started\"\n  boot\n".to_owned(),
        Some(ticket) => format!(
            r#"  for quorate_report in {TRIES}; do
    if cat "$quorate_view/booted/{ticket}"; then boot; break; fi
    if cat "$quorate_view/void/{ticket}"; then break; fi
    sleep 3
  done
"#
        ),
    };
    Ok(format!(
        "if linux{}; then if {initrd}; then\n{start}fi; fi\ncat \"$quorate_view/failed/grub\"\n",
        quoted(linux)
    ))
}

/// Splits a command line into GRUB's arguments.
///
/// # Errors
/// See [`UnfitCmdline`].
pub fn words(cmdline: &str) -> Result<Vec<String>, UnfitCmdline> {
    match cmdline
        .chars()
        .find(|character| matches!(character, '\'' | '"' | '\\'))
    {
        Some(character) => Err(UnfitCmdline::Character(character)),
        None if cmdline.contains("${") => Err(UnfitCmdline::IpxeSetting),
        None => Ok(cmdline.split_ascii_whitespace().map(str::to_owned).collect()),
    }
}

/// Each word after a space, and in single quotes, within which GRUB expands nothing.
fn quoted(words: impl IntoIterator<Item = String>) -> String {
    String::from_iter(
        words
            .into_iter()
            .map(|word| format!(" '{}'", word.replace('\'', r"'\''"))),
    )
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn script(cmdline: &str, ticket: Option<&str>) -> Result<String, UnfitCmdline> {
        let files = ("linux", &["a".to_owned(), "b".to_owned()][..]);
        kernel_profile(
            &"p".repeat(64).parse().unwrap(),
            files,
            &cmdline.parse().unwrap(),
            ticket,
        )
        .map(|script| script.replace(&"p".repeat(64), "p"))
    }

    #[test]
    fn a_one_time_kernel_starts_only_after_its_confirmation_and_its_command_line_stays_text() {
        expect![[r#"
            if linux '/quorate-boot/profiles/p/linux' 'a=$root;reboot' '*'; then if initrd '/quorate-boot/profiles/p/a' '/quorate-boot/profiles/p/b'; then
              for quorate_report in 1 2 3 4 5 6 7 8 9 10; do
                if cat "$quorate_view/booted/T"; then boot; break; fi
                if cat "$quorate_view/void/T"; then break; fi
                sleep 3
              done
            fi; fi
            cat "$quorate_view/failed/grub"
        "#]]
        .assert_eq(&script("a=$root;reboot *", Some("T")).unwrap());
    }

    #[test]
    fn a_command_line_that_grub_would_change_is_refused() {
        for (cmdline, error) in [
            ("a='; reboot; '", UnfitCmdline::Character('\'')),
            (r"label=a\x20b", UnfitCmdline::Character('\\')),
            ("a=\"b c\"", UnfitCmdline::Character('"')),
            ("BOOTIF=${net0/mac}", UnfitCmdline::IpxeSetting),
            (&"a".repeat(1900), UnfitCmdline::TooLong(2058)),
        ] {
            let files = (&*"k".repeat(58), &[][..]);
            let profile = "p".repeat(64).parse().unwrap();
            assert_eq!(
                kernel_profile(&profile, files, &cmdline.parse().unwrap(), None),
                Err(error)
            );
        }
    }
}
