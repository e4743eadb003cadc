//! Decides who gets what a profile's templates render, which may hold secrets. Pure.

use tftp_core::inventory::{Choice, Device, DeviceRecord, Profile, ProfileName, Start, Started};
use tftp_core::state::TftpState;

use crate::boot::Boot;
use crate::boot::offer::effective_choice;

/// For how many hours a started one-time boot gets its answers. That covers a slow installer and the first boot of
/// the installed system, in which cloud-init or Ignition fetch theirs.
const ANSWER_HOURS: u64 = 6;

/// What is rendered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The command line or the script, which a machine must load before it can confirm its ticket.
    Start,
    /// Any other template.
    Answers,
}

/// Why a client gets nothing rendered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Withheld {
    /// The client is no machine that boots the profile.
    #[error("only a machine that is booting this profile gets its templates, below its `profile_url`")]
    NotBooting,
    /// Its one-time boot started too long ago.
    #[error("a one-time boot gets its templates for {ANSWER_HOURS} hours after its start")]
    TooLate,
}

impl Part {
    /// The part of `profile` that its stored template `path` is.
    #[must_use]
    pub fn of(profile: &Profile, path: &str) -> Self {
        let script = match &profile.start {
            Start::Script(script) => profile.files.get(script),
            Start::Kernel { .. } | Start::Nothing => None,
        };
        match script.is_some_and(|script| path.ends_with(&format!("/{}", script.stored))) {
            true => Self::Start,
            false => Self::Answers,
        }
    }
}

/// Checks that the client is booting `profile`. `now_ms` is the group's wall time.
///
/// Any client can state a machine's identity, and so get a ticket. Answers therefore need a confirmed one: reading them
/// uses up the one-time boot, which the administrator sees.
///
/// # Errors
/// See [`Withheld`].
pub fn check(
    state: &TftpState,
    (profile, part): (&ProfileName, Part),
    boot: Option<&Boot>,
    now_ms: u64,
) -> Result<(), Withheld> {
    let inventory = state.inventory();
    let choice = match boot {
        Some(boot) => effective_choice(state, &boot.identity),
        None => inventory.choice_of(&Device::Default, state),
    };
    if choice == Choice::Always(profile.clone()) {
        return Ok(());
    }
    let assignment = boot.and_then(|Boot { identity, ticket }| {
        let (_, record) = inventory.record_of(identity)?;
        let is_valid =
            record.profile() == Some(profile) && inventory.accepts(&(*ticket)?.of(identity), state);
        record.assignment.as_ref().filter(|_| is_valid)
    });
    match (assignment.ok_or(Withheld::NotBooting)?.started, part) {
        (Some(Started { unix_ms, .. }), _) if is_too_late(unix_ms, now_ms) => Err(Withheld::TooLate),
        (Some(_), _) | (None, Part::Start) => Ok(()),
        (None, Part::Answers) => Err(Withheld::NotBooting),
    }
}

/// Whether a device will boot this profile, or has started it and may still fetch its answers.
#[must_use]
pub fn are_needed(record: &DeviceRecord, profile: &ProfileName, now_ms: u64) -> bool {
    let started = record.assignment.as_ref().and_then(|own| own.started);
    record.will_boot(profile)
        || record.profile() == Some(profile) && started.is_some_and(|at| !is_too_late(at.unix_ms, now_ms))
}

const fn is_too_late(started_ms: u64, now_ms: u64) -> bool {
    now_ms.abs_diff(started_ms) > ANSWER_HOURS * 3_600_000
}
