//! For tests: a server on loopback that sends prepared responses, also broken ones, and records the requests.

#![allow(clippy::unwrap_used, reason = "test support: a panic fails the test")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::Timing;

/// Retries without noticeable pauses.
pub const QUICK: Timing = Timing {
    stall: Duration::from_secs(60),
    first_pause: Duration::from_micros(100),
};

/// A mock server. It reads one request per connection, sends the next response, and closes. After the last response it
/// refuses connections.
pub struct Scripted {
    /// The address that the server listens on.
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl Scripted {
    /// Starts a server that sends `responses` in order.
    pub async fn start(responses: impl IntoIterator<Item = String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let responses: Vec<_> = responses.into_iter().collect();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (recorded, mut task) = (requests.clone(), JoinSet::new());
        task.spawn(async move {
            for response in responses {
                let mut connection = BufReader::new(listener.accept().await.unwrap().0);
                let mut request = read_head(&mut connection).await;
                let length = header(&request, "content-length").map_or(0, |length| length.parse().unwrap());
                let mut body = vec![0; length];
                connection.read_exact(&mut body).await.unwrap();
                request += &String::from_utf8_lossy(&body);
                recorded.lock().unwrap().push(request);
                connection.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Self {
            address,
            requests,
            _task: task,
        }
    }

    /// The base URL of the server.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The requests so far, each with its head and its body.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

/// Builds a complete response. `head` is the status code, followed by header lines.
pub fn response(head: &str, body: &str) -> String {
    cut_short(head, body, body.len())
}

/// A response whose connection breaks after `sent` bytes of the body.
pub fn cut_short(head: &str, body: &str, sent: usize) -> String {
    let (status, headers) = head.split_at(3);
    let (headers, length) = (headers.replace('\n', "\r\n"), body.len());
    format!(
        "HTTP/1.1 {status} Scripted{headers}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{}",
        &body[..sent]
    )
}

/// Reads the request line and the headers.
pub async fn read_head(connection: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(connection.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    head
}

/// The value of a header in a recorded request.
pub fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    let head = request.lines().take_while(|line| !line.is_empty());
    let mut fields = head.filter_map(|line| line.split_once(": "));
    fields
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

/// An environment with only these variables.
pub fn environment<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
    |name| {
        let found = variables.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| (*value).to_owned())
    }
}
