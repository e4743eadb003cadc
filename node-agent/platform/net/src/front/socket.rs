//! The TCP options of a client's connection, on every port.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// Number of intervals into which the timeout is divided. The first keepalive probe is sent after three idle intervals,
/// then one probe per interval.
const INTERVALS: u32 = 9;

/// Disables Nagle's algorithm, and makes the kernel close the connection once its client has been unreachable, or has
/// read nothing of a response, for `timeout`. By default TCP never closes the idle connection of a machine that is gone.
///
/// # Errors
/// When the client has already disconnected.
pub fn prepare_connection(stream: &impl AsFd, timeout: Duration) -> io::Result<()> {
    let (socket, interval) = (
        SockRef::from(stream),
        (timeout / INTERVALS).max(Duration::from_secs(1)),
    );
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(interval * 3)
            .with_interval(interval),
    )?;
    // This covers unacknowledged probes and data, and a zero window (tcp(7), TCP_USER_TIMEOUT).
    socket.set_tcp_user_timeout(Some(timeout))
}
