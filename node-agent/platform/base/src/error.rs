//! Formats errors for logs and messages, and classifies I/O errors. Does no I/O.

use std::error::Error;
use std::io;
use std::net::SocketAddr;

/// Ports below this one need a capability (unless `net.ipv4.ip_unprivileged_port_start` was changed).
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// Formats an error and its causes in one line, innermost last. The outer message alone, such as `client error (Connect)`,
/// is often useless. A cause that the text already contains is not repeated.
#[must_use]
pub fn error_chain(error: &dyn Error) -> String {
    append_causes(error.to_string(), error)
}

/// Like [`error_chain`], but starts with `message` instead of the error's own message.
#[must_use]
pub fn append_causes(mut message: String, error: &dyn Error) -> String {
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        if !message.contains(&cause) {
            message.push_str(": ");
            message.push_str(&cause);
        }
    }
    message
}

/// Whether an error says that the disk, or the user's quota on it, is full.
#[must_use]
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Explains why binding a port failed, and what to do about it. `protocol` is `TCP` or `UDP`.
#[must_use]
pub fn port_refused(protocol: &str, address: SocketAddr, error: &io::Error) -> String {
    let (ip, port) = (address.ip(), address.port());
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "{protocol} port {port} on {ip} is in use by another process: `ss -{}lpn 'sport = :{port}'` shows which",
            if protocol == "UDP" { 'u' } else { 't' }
        ),
        io::ErrorKind::PermissionDenied if port < UNPRIVILEGED_PORT_MIN => format!(
            "{protocol} port {port} cannot be opened: {error}. A port below {UNPRIVILEGED_PORT_MIN} needs the capability \
             CAP_NET_BIND_SERVICE; `setcap cap_net_bind_service=+ep PROGRAM`, systemd's \
             `AmbientCapabilities=CAP_NET_BIND_SERVICE` or a container's `capabilities.add: [NET_BIND_SERVICE]` gives it"
        ),
        io::ErrorKind::AddrNotAvailable => {
            format!("{protocol} port {port} cannot be opened: this machine does not have the address {ip}")
        }
        _ => format!("{protocol} port {port} on {ip} cannot be opened: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn every_cause_appears_once() {
        let error = anyhow!("UnknownIssuer")
            .context("client error (Connect)")
            .context("reading the Lease");
        assert_eq!(
            error_chain(error.as_ref()),
            "reading the Lease: client error (Connect): UnknownIssuer"
        );
        let error = anyhow!("forbidden").context("ApiError: forbidden");
        assert_eq!(error_chain(error.as_ref()), "ApiError: forbidden");
    }

    #[test]
    fn refused_port_names_what_is_missing() {
        let refused = |port, kind: io::ErrorKind| {
            port_refused("UDP", SocketAddr::from(([0, 0, 0, 0], port)), &kind.into())
        };
        assert!(refused(69, io::ErrorKind::PermissionDenied).contains("CAP_NET_BIND_SERVICE"));
        assert!(!refused(6969, io::ErrorKind::PermissionDenied).contains("CAP_NET_BIND_SERVICE"));
        assert!(refused(69, io::ErrorKind::AddrInUse).contains("in use by another process"));
        assert!(refused(69, io::ErrorKind::AddrNotAvailable).contains("does not have the address 0.0.0.0"));
    }
}
