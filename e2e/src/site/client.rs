//! One client for each service: it writes, reads, and tells whether it is refused.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Command;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator_api::ServiceKind;
use reqwest::Method;

use super::Site;
use crate::AdcUser;
use crate::adc_user::AdcIdentity;
use crate::process::run;
use crate::wire::{Packet, ack, decode, request};

/// The default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a TFTP block without options (RFC 1350).
const BLOCK_BYTES: usize = 512;

static HTTP: LazyLock<reqwest::Client> = LazyLock::new(|| {
    // Members stop between requests, so connections are not reused.
    let client = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0);
    client.build().expect("the options are valid")
});

/// A client of files, keys or a hub's accounts, whose values are their passwords. It never retries.
///
/// Files are read over TFTP. They are written with `quorate-agent files put`, and accounts with `quorate-agent adc`.
#[derive(Debug, Clone)]
#[must_use]
pub struct ServiceClient {
    service: ServiceKind,
    address: SocketAddr,
    /// The start of the command that stores a file or an account.
    put: Arc<Command>,
    is_http: bool,
    is_local: bool,
    password: Option<String>,
    timeout: Duration,
}

/// What a server says to a read.
#[derive(Debug, PartialEq, Eq)]
enum Read {
    Found(String),
    Missing,
    Refused,
}

impl ServiceClient {
    pub(super) fn new(site: &(impl Site + ?Sized), address: SocketAddr) -> anyhow::Result<Self> {
        let service = site.service();
        let put = match service {
            ServiceKind::Tftp => site.admin_command(&["files", "put"])?,
            ServiceKind::Adc => site.admin_command(&["adc", "account", "put"])?,
            ServiceKind::Kv => Command::new("false"),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        };
        Ok(Self {
            service,
            address,
            put: Arc::new(put),
            is_http: service == ServiceKind::Kv,
            is_local: false,
            password: None,
            timeout: TIMEOUT,
        })
    }

    /// The server's address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The same client for another port or host.
    pub const fn at(mut self, address: SocketAddr) -> Self {
        self.address = address;
        self
    }

    /// The same client, which reads and writes files over HTTP at this port.
    pub const fn over_http(mut self, port: u16) -> Self {
        self.address.set_port(port);
        self.is_http = true;
        self
    }

    /// The same client, which reads keys without a quorum.
    pub const fn without_quorum(mut self) -> Self {
        self.is_local = true;
        self
    }

    /// The same client with a bearer token, or with the password of the accounts that it reads.
    pub fn with_password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    /// The same client with another timeout for each request.
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Stores a value. After an error, the write may still take effect.
    pub fn write(&self, name: &str, value: &str) -> anyhow::Result<()> {
        if self.is_http {
            let (status, text) = self.send(Method::PUT, name, value)?;
            ensure!(matches!(status, 200 | 201 | 204), "{status} {text}");
            return Ok(());
        }
        let mut put = Command::new(self.put.get_program());
        put.args(self.put.get_args());
        put.envs(
            self.put
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        put.args(["--wait", &self.timeout.as_secs().to_string()]);
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(value.as_bytes())?;
        match self.service {
            ServiceKind::Adc => put.args([name, "registered"]),
            _ => put.arg(file.path()).arg(name),
        };
        run(put, (self.service == ServiceKind::Adc).then_some(value)).map(drop)
    }

    /// Reads a value, or `None` if there is none. An error means that the server refused or did not say.
    pub fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        match self.ask(name)? {
            Read::Found(value) => Ok(Some(value)),
            Read::Missing => Ok(None),
            Read::Refused => bail!("{} refuses {name}", self.address),
        }
    }

    /// Whether `name` has this value. Fails like [`Self::read`].
    pub fn has(&self, name: &str, value: &str) -> anyhow::Result<bool> {
        let read = match self.service {
            ServiceKind::Adc => self.clone().with_password(value).read(name),
            _ => self.read(name),
        };
        Ok(read?.as_deref() == Some(value))
    }

    /// Whether the server denies this client access to `name`. An error means that the server did not say.
    pub fn is_refused(&self, name: &str) -> anyhow::Result<bool> {
        Ok(self.ask(name)? == Read::Refused)
    }

    fn ask(&self, name: &str) -> anyhow::Result<Read> {
        match self.service {
            ServiceKind::Adc => self.log_in(name),
            _ if !self.is_http => self.download(name),
            _ => match self.send(Method::GET, name, "")? {
                (200, text) => Ok(Read::Found(text)),
                (404, _) => Ok(Read::Missing),
                (401 | 403, _) => Ok(Read::Refused),
                (status, text) => bail!("{status} {text}"),
            },
        }
    }

    fn send(&self, method: Method, name: &str, body: &str) -> anyhow::Result<(u16, String)> {
        let path = match self.service {
            ServiceKind::Kv if method == Method::PUT => format!("v1/kv/{name}?blocking=true"),
            ServiceKind::Kv if self.is_local => format!("v1/kv/{name}?raw&consistent=false"),
            ServiceKind::Kv => format!("v1/kv/{name}?raw&blocking=true"),
            _ => name.to_owned(),
        };
        let mut request = HTTP.request(method, format!("http://{}/{path}", self.address));
        if let Some(token) = &self.password {
            request = request.bearer_auth(token);
        }
        let request = request.timeout(self.timeout).body(body.to_owned());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let response = request.send().await?;
            Ok((response.status().as_u16(), response.text().await?))
        })
    }

    fn download(&self, name: &str) -> anyhow::Result<Read> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(self.timeout))?;
        socket.send_to(&request(1, name, "octet", &[]), self.address)?;
        let (mut file, mut buffer) = (Vec::new(), [0; BLOCK_BYTES + 4]);
        loop {
            let received = socket.recv_from(&mut buffer);
            let (length, server) = received.with_context(|| format!("no response at {}", self.address))?;
            // RFC 1350, appendix: error 1 is "file not found", and 2 is "access violation".
            let (block, bytes) = match decode(&buffer[..length])? {
                Packet::Data { block, bytes } => (block, bytes),
                Packet::Error { code: 1, .. } => return Ok(Read::Missing),
                Packet::Error { code: 2, .. } => return Ok(Read::Refused),
                other => bail!("{other:?}"),
            };
            socket.send_to(&ack(block), server)?;
            if usize::from(block) == file.len() / BLOCK_BYTES + 1 {
                file.extend_from_slice(bytes);
                if bytes.len() < BLOCK_BYTES {
                    return Ok(Read::Found(String::from_utf8_lossy(&file).into_owned()));
                }
            }
        }
    }

    fn log_in(&self, name: &str) -> anyhow::Result<Read> {
        let (client, who, (sender, receiver)) = (self.clone(), AdcIdentity::new(name), mpsc::channel());
        // `AdcUser` waits longer than this client may.
        std::thread::spawn(move || sender.send(client.enter(&who)).ok());
        let entered = receiver.recv_timeout(self.timeout);
        entered.context("the hub does not respond")?
    }

    fn enter(&self, who: &AdcIdentity) -> anyhow::Result<Read> {
        let mut user = AdcUser::connect_at(self.address)?;
        user.greet()?;
        user.identify(who)?;
        let (own, mut read) = (format!("BINF {} ", user.sid), Read::Missing);
        loop {
            let starts = [own.as_str(), "IGPA ", "ISTA 2"];
            let line = user.expect("the end of the login", |line| {
                starts.iter().any(|start| line.starts_with(start))
            })?;
            // ADC §5.3.1: error 23 is "invalid password", and 26 is "registered users only".
            match (line.get(..8), &self.password) {
                _ if line.starts_with(&own) => return Ok(read),
                (_, Some(password)) if line.starts_with("IGPA ") => {
                    user.answer_challenge(&line, password)?;
                    read = Read::Found(password.clone());
                }
                (Some("ISTA 226"), Some(_)) => return Ok(Read::Missing),
                (Some("ISTA 223" | "ISTA 226"), _) => return Ok(Read::Refused),
                _ if line.starts_with("IGPA ") => return Ok(Read::Refused),
                _ => bail!("the hub says {line:?}"),
            }
        }
    }
}
