//! Drops root privileges while keeping the capabilities to change addresses.
//!
//! Kubernetes adds capabilities to a container, but a process gets them only if it starts as root. Members must not
//! stay root either, because their files belong to another user.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Uid, getuid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, configure_capability_in_ambient_set, set_capabilities,
    set_keep_capabilities, set_thread_uid,
};

/// Capabilities that a member keeps: to change addresses, to announce them, and to bind ports below 1024.
const KEPT: [CapabilitySet; 3] = [
    CapabilitySet::NET_ADMIN,
    CapabilitySet::NET_RAW,
    CapabilitySet::NET_BIND_SERVICE,
];

/// If this process runs as root, re-executes its binary as the user with this id. Arguments, environment and groups
/// stay the same. Without the `exec`, only the calling thread would change its user.
///
/// # Errors
/// When the binary cannot be executed as that user. The process must exit then.
pub fn drop_root(user: u32) -> io::Result<()> {
    if getuid().is_root() {
        match start_as(Uid::from_raw(user))? {}
    }
    Ok(())
}

/// Re-executes this binary as `user`, keeping the needed capabilities. Returns only on failure.
fn start_as(user: Uid) -> io::Result<Infallible> {
    let program = std::env::current_exe()?;
    let permitted = capabilities(None)?.permitted;
    let kept = KEPT
        .into_iter()
        .filter(|capability| permitted.contains(*capability));
    let all = kept.clone().collect();
    // Without this, changing the user would clear the capabilities.
    set_keep_capabilities(true)?;
    set_thread_uid(user)?;
    set_capabilities(
        None,
        CapabilitySets {
            effective: all,
            permitted: all,
            inheritable: all,
        },
    )?;
    // Only ambient capabilities survive an `exec` by a user other than root (capabilities(7)).
    for capability in kept {
        configure_capability_in_ambient_set(capability, true)?;
    }
    Err(Command::new(program).args(std::env::args_os().skip(1)).exec())
}
