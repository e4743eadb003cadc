//! The sockets of a thread. One epoll watches all of them, so an idle connection costs nothing but its
//! socket, and a message is read with one call.

use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::Duration;

use adc_core::state::LinkId;
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Maximum number of bytes that are read from one connection before others have their turn.
const READ_BYTES: usize = 16 << 10;
/// Maximum number of events per `epoll_wait` call.
const EVENTS_MAX: usize = 1024;
/// Maximum number of chunks in one vectored write.
const CHUNKS_MAX: usize = 64;

/// An epoll event for one socket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Readiness {
    pub(super) link: LinkId,
    pub(super) is_readable: bool,
    pub(super) is_writable: bool,
    /// Whether the connection was closed by the client or is broken. The next read will report it.
    pub(super) ends: bool,
}

/// The sockets of a thread. Epoll is edge-triggered: it tells each change once.
pub(super) struct Sockets {
    epoll: AsyncFd<OwnedFd>,
    buffer: Box<[u8]>,
}

impl Sockets {
    /// Creates an empty set of sockets. Must be called inside a Tokio runtime.
    #[expect(
        deprecated,
        reason = "its successor is unsafe; this descriptor is never exchanged for another one"
    )]
    pub(super) fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        Ok(Self {
            epoll: AsyncFd::with_interest(epoll, Interest::READABLE)?,
            buffer: vec![0; READ_BYTES].into_boxed_slice(),
        })
    }

    /// Watches a socket until it is closed.
    pub(super) fn add(&self, link: LinkId, stream: &TcpStream) -> io::Result<()> {
        let flags =
            epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
        epoll::add(&self.epoll, stream, epoll::EventData::new_u64(link), flags)?;
        Ok(())
    }

    /// Waits until epoll may have events.
    pub(super) async fn wait(&self) {
        if let Ok(mut ready) = self.epoll.readable().await {
            // Later events wake the thread again.
            ready.clear_ready();
        }
    }

    /// Returns the pending events without blocking, and whether there may be more.
    pub(super) fn news(&self) -> (Vec<Readiness>, bool) {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        let at_once = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // The call fails if a signal interrupts it, which loses no events.
        let is_asked = epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&at_once)).is_ok();
        let has_more = !is_asked || events.len() == EVENTS_MAX;
        let end = epoll::EventFlags::RDHUP | epoll::EventFlags::HUP | epoll::EventFlags::ERR;
        let news = |event: &epoll::Event| {
            // The structure is packed, so its fields are copied before they are used.
            let (flags, data) = (event.flags, event.data);
            Readiness {
                link: data.u64(),
                is_readable: flags.intersects(epoll::EventFlags::IN | end),
                is_writable: flags.intersects(epoll::EventFlags::OUT | end),
                ends: flags.intersects(end),
            }
        };
        (events.iter().map(news).collect(), has_more)
    }

    /// Reads once. The second value says whether everything that was there has been read.
    ///
    /// # Errors
    /// `WouldBlock` when there is nothing to read; other errors when the connection is gone.
    pub(super) fn read(&mut self, mut stream: &TcpStream) -> io::Result<(&[u8], bool)> {
        let length = stream.read(&mut self.buffer)?;
        Ok((&self.buffer[..length], length < READ_BYTES))
    }
}

/// Sets how long sent bytes may stay unacknowledged, or wait for room at the other end, before the kernel
/// gives the connection up (`TCP_USER_TIMEOUT`).
///
/// # Errors
/// When the other end is gone already.
pub(super) fn set_user_timeout(stream: &TcpStream, gone_after: Duration) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(gone_after))
}

/// Writes as many chunks of a queue as one call accepts. Returns the number of bytes written.
///
/// # Errors
/// `WouldBlock` when the send buffer is full; other errors when the connection is gone.
pub(super) fn write<'a>(
    mut stream: &TcpStream,
    waiting: impl Iterator<Item = &'a Bytes>,
) -> io::Result<usize> {
    let mut chunks = [IoSlice::new(&[]); CHUNKS_MAX];
    let mut used = 0;
    for (chunk, bytes) in chunks.iter_mut().zip(waiting) {
        *chunk = IoSlice::new(bytes);
        used += 1;
    }
    loop {
        let written = match &chunks[..used] {
            [chunk] => stream.write(chunk),
            chunks => stream.write_vectored(chunks),
        };
        match written {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            written => return written,
        }
    }
}
