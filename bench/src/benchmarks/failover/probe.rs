//! Sends requests to a Service in quick succession, each from its own source port, and records when responses arrive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use e2e::clock::{eventually, now};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(10);

/// Timeout of a request, including retransmissions.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The TFTP retransmission timeout.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// What the probe requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProbeTarget {
    /// A file smaller than one block, over TFTP.
    File(String),
    /// A linearizable read of a key, over HTTP.
    Key(String),
}

/// One request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    /// When it was sent first.
    pub(crate) sent: Instant,
    /// When the correct response arrived, or `None` if it never did.
    pub(crate) answered: Option<Instant>,
}

/// A thread that sends requests until it is told to stop.
#[derive(Debug)]
pub(crate) struct Probe {
    requests: Arc<Mutex<Vec<Request>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Probe {
    /// Starts sending requests to `address`.
    #[must_use]
    pub(crate) fn start(address: SocketAddr, asked: ProbeTarget) -> Self {
        let (requests, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (all, end) = (requests.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .context("starting a runtime")?;
            runtime.block_on(ask_on(address, &asked, &all, &end));
            Ok(())
        });
        Self {
            requests,
            stop,
            thread: Some(thread),
        }
    }

    /// Waits until `count` requests that were sent after `since` have succeeded.
    pub(crate) fn await_answers_since(
        &self,
        since: Instant,
        count: usize,
        within: Duration,
    ) -> anyhow::Result<()> {
        eventually("the Service responds", within, || {
            let requests = self.requests.lock();
            let answered = requests
                .iter()
                .filter(|request| request.sent >= since && request.answered.is_some());
            let answered = answered.count();
            ensure!(answered >= count, "{answered} answers");
            Ok(())
        })
    }

    /// Waits for the requests in flight, and returns all requests in the order in which they were sent.
    pub(crate) fn finish(mut self) -> anyhow::Result<Vec<Request>> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| anyhow!("the probe panicked"))??;
        }
        let mut requests = std::mem::take(&mut *self.requests.lock());
        requests.sort_by_key(|request| request.sent);
        Ok(requests)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

async fn ask_on(address: SocketAddr, asked: &ProbeTarget, all: &Arc<Mutex<Vec<Request>>>, end: &AtomicBool) {
    let mut in_flight = JoinSet::new();
    let mut next = now();
    while !end.load(Ordering::Relaxed) {
        let (all, asked) = (all.clone(), asked.clone());
        in_flight.spawn(async move {
            let sent = now();
            let answer = timeout(ANSWER_WITHIN, ask(address, &asked)).await;
            let answered = matches!(answer, Ok(Ok(()))).then(now);
            all.lock().push(Request { sent, answered });
        });
        while in_flight.try_join_next().is_some() {}
        // If the probe falls behind, it lowers its rate instead of sending a burst.
        next = (next + PAUSE).max(now());
        sleep_until(next.into()).await;
    }
    while in_flight.join_next().await.is_some() {}
}

async fn ask(address: SocketAddr, asked: &ProbeTarget) -> anyhow::Result<()> {
    match asked {
        ProbeTarget::File(name) => fetch(address, name).await,
        ProbeTarget::Key(key) => get(address, key).await,
    }
}

/// RFC 1350: RRQ, DATA 1 of less than a block, ACK 1.
async fn fetch(address: SocketAddr, name: &str) -> anyhow::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0").await.context("creating a socket")?;
    socket
        .connect(address)
        .await
        .context("connecting to the server")?;
    let request = [b"\0\x01", name.as_bytes(), b"\0octet\0"].concat();
    let mut buffer = [0; 600];
    loop {
        // An ICMP error means that the pod is gone. It is not a response, so the request is retransmitted.
        socket.send(&request).await.ok();
        match timeout(RETRANSMIT_AFTER, socket.recv(&mut buffer)).await {
            Ok(Ok(length)) if buffer[..length].starts_with(&[0, 3, 0, 1]) => break,
            Ok(Ok(length)) => return Err(anyhow!("not DATA 1: {:?}", &buffer[..length])),
            Ok(Err(_)) => tokio::time::sleep(RETRANSMIT_AFTER).await,
            Err(_) => {}
        }
    }
    socket.send(&[0, 4, 0, 1]).await.context("acknowledging")?;
    Ok(())
}

/// A linearizable read on a new connection.
async fn get(address: SocketAddr, key: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address).await.context("connecting")?;
    let request =
        format!("GET /v1/kv/{key}?timeoutMs=4000 HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.context("asking")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.context("reading")?;
    ensure!(
        answer.starts_with("HTTP/1.1 200") && answer.contains(r#""valid":true"#),
        "{answer}"
    );
    Ok(())
}
