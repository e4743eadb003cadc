//! Tells from a machine's requests how far its latest boot has come. Pure.

use crate::boot::history::{NOT_FOUND, Protocol, RequestRecord, STARTED};
use crate::boot::url::split;
use crate::boot::{LOCAL, ROOT};

/// How far a boot has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// ProxyDHCP has answered.
    Offered,
    /// The machine fetches its loader, scripts or kernel.
    Loading,
    /// It has loaded its profile, and starts it.
    Started,
    /// It was sent to its local disk.
    Local,
    /// It cannot boot, for this reason.
    Failed(String),
}

/// The stage after these requests, oldest first; `None` if they belong to no network boot.
#[must_use]
pub fn of(requests: &[RequestRecord]) -> Option<Stage> {
    let mut stage = None;
    // The last refusal. Loaders probe for names, so it counts only if nothing follows, or if the machine reports failure.
    let mut refusal = None;
    // A one-time profile that fails to start is used up, so the boots from the disk that follow must not hide it.
    let mut failed_start = None;
    for request in requests {
        if request.protocol == Protocol::Dhcp {
            refusal = None;
            failed_start.take_if(|_| request.end != "local");
            stage = Some(match request.end.as_str() {
                "answered" => Stage::Offered,
                "local" => Stage::Local,
                _ => Stage::Failed(request.reason.clone()),
            });
            continue;
        }
        // The requested name may have been cut before its end.
        let Some((_, name)) = split(&request.file).or_else(|| split(&request.name)) else {
            continue;
        };
        let is_refused = request.file.is_empty() && ![STARTED, "complete"].contains(&request.end.as_str());
        match (&stage, name.split_once('/').unwrap_or((name, ""))) {
            (_, ("void", _)) => {}
            (Some(Stage::Started), _) if request.end == NOT_FOUND => {}
            // A machine reaches its disk with or without iPXE.
            (Some(Stage::Local), ("loaders", _)) => {}
            _ if is_refused => refusal = Some(format!("{ROOT}{name}: {}", request.reason)),
            (_, ("failed", error)) => {
                let failed = Some(Stage::Failed(refusal.take().unwrap_or_else(|| explain(error))));
                if stage == Some(Stage::Started) {
                    failed_start.clone_from(&failed);
                }
                stage = failed;
            }
            (_, ("booted" | "started", _)) => {
                (stage, refusal, failed_start) = (Some(Stage::Started), None, None)
            }
            _ if request.file == LOCAL => (stage, refusal) = (Some(Stage::Local), None),
            // An installer fetches its answers, and a machine that has failed retries.
            (Some(Stage::Started | Stage::Failed(_)), _) if name != "start.ipxe" => refusal = None,
            _ => (stage, refusal) = (Some(Stage::Loading), None),
        }
    }
    refusal.map(Stage::Failed).or(failed_start).or(stage)
}

/// Explains iPXE's error number. Its first byte is the POSIX error (iPXE's `errno.h`).
fn explain(error: &str) -> String {
    if error == "grub" {
        return "GRUB could not load or start the kernel: Secure Boot needs one that shim's distribution has signed".to_owned();
    }
    let number = u32::from_str_radix(error.trim_start_matches("0x"), 16).unwrap_or(0);
    let cause = match number >> 24 {
        0x2e => {
            "the machine cannot run a file of the profile: check that it is a kernel for this CPU and firmware"
        }
        0x31 => "the machine has too little memory for the profile's files",
        0x4c => "a download timed out",
        _ => "the machine could not load or start the profile",
    };
    format!("{cause} (https://ipxe.org/{number:08x})")
}
