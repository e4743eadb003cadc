//! A client for Quorate's HTTP/1.1 API, with keep-alive connections and one request at a time on each.

use std::io::Write as _;
use std::net::Ipv4Addr;

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Operation, Request};

/// Quorate never sends a longer response header.
const HEAD_BYTES_MAX: usize = 4096;

/// A client of one port of loopback.
#[derive(Debug)]
pub(super) struct Http {
    port: u16,
    /// `None` after a request has failed or was cancelled. The next request then connects again.
    stream: Option<TcpStream>,
    buffer: Vec<u8>,
}

impl Http {
    /// Opens the first connection.
    pub(super) async fn connect(port: u16) -> anyhow::Result<Self> {
        Ok(Self {
            port,
            stream: Some(connect(port).await?),
            buffer: Vec::new(),
        })
    }

    /// Sends a request, and returns whether the response is the expected success.
    ///
    /// # Errors
    /// When the server is unreachable, closes the connection, or violates the protocol.
    pub(super) async fn ask(&mut self, request: Request<'_>) -> anyhow::Result<bool> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => connect(self.port).await?,
        };
        self.buffer.clear();
        encode(request, &mut self.buffer);
        stream.write_all(&self.buffer).await?;
        self.buffer.clear();
        loop {
            self.buffer.reserve(HEAD_BYTES_MAX);
            ensure!(
                stream.read_buf(&mut self.buffer).await? > 0,
                "the server closed the connection"
            );
            if let Some(is_right) = judge(request, &self.buffer)? {
                self.stream = Some(stream);
                return Ok(is_right);
            }
        }
    }
}

async fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
    let stream = stream.with_context(|| format!("connecting to port {port}"))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn encode(request: Request<'_>, out: &mut Vec<u8>) {
    let Request {
        operation,
        key,
        value,
    } = request;
    let written = match operation {
        Operation::Put => {
            write!(
                out,
                "PUT /v1/kv/{key} HTTP/1.1\r\nhost: bench\r\ncontent-length: {}\r\n\r\n",
                value.len()
            )
        }
        Operation::Get => write!(out, "GET /v1/kv/{key} HTTP/1.1\r\nhost: bench\r\n\r\n"),
        Operation::LocalGet => write!(
            out,
            "GET /v1/kv/{key}?consistent=false HTTP/1.1\r\nhost: bench\r\n\r\n"
        ),
    };
    written.expect("writing to a Vec cannot fail");
    if operation == Operation::Put {
        out.extend_from_slice(value);
    }
}

/// Whether a response is the expected success, or `None` if it is not complete yet.
fn judge(request: Request<'_>, input: &[u8]) -> anyhow::Result<Option<bool>> {
    let Some(head_end) = find(input, b"\r\n\r\n") else {
        ensure!(input.len() < HEAD_BYTES_MAX, "the response header is too long");
        return Ok(None);
    };
    let (head, body) = (&input[..head_end], &input[head_end + 4..]);
    let at = find(head, b"content-length: ").context("a response lacks content-length")?;
    let digits = head[at + 16..].iter().take_while(|byte| byte.is_ascii_digit());
    let length = digits.fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'));
    let Some(body) = body.get(..length) else {
        return Ok(None);
    };
    let is_right = head.starts_with(b"HTTP/1.1 200")
        && body.starts_with(br#"{"valid":true,"timeout":false"#)
        && (request.operation == Operation::Put || body.len() > request.value.len());
    Ok(Some(is_right))
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: Request<'_> = Request {
        operation: Operation::Get,
        key: "k",
        value: b"abc",
    };

    #[test]
    fn requests_are_written() {
        let mut out = Vec::new();
        let put = Request {
            operation: Operation::Put,
            ..GET
        };
        encode(put, &mut out);
        assert_eq!(
            out,
            b"PUT /v1/kv/k HTTP/1.1\r\nhost: bench\r\ncontent-length: 3\r\n\r\nabc"
        );
    }

    #[test]
    fn responses_are_judged_once_complete() {
        let body = br#"{"valid":true,"timeout":false,"value":"abc"}"#;
        let mut whole = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len()).into_bytes();
        whole.extend_from_slice(body);
        for end in 0..whole.len() {
            assert_eq!(judge(GET, &whole[..end]).unwrap(), None);
        }
        assert_eq!(judge(GET, &whole).unwrap(), Some(true));
        let refusal = b"HTTP/1.1 504 Gateway Timeout\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(judge(GET, refusal).unwrap(), Some(false));
    }
}
