//! eiskaltdcpp-daemon, driven by its JSON-RPC.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::Identity;
use crate::clock::{DEADLINE, eventually};
use crate::ports::free_run;
use crate::process::Process;
use crate::program::stock;

/// Timeout of one JSON-RPC call.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Separates the values of a list in a response. No nick or chat message contains this character.
const SEPARATOR: &str = "\u{1f}";

/// A running eiskaltdcpp-daemon. Dropping it stops it.
#[derive(Debug)]
pub struct Eiskalt {
    nick: String,
    identity: Identity,
    home: TempDir,
    rpc_port: u16,
    rpc: Rpc,
    process: Process,
}

impl Eiskalt {
    /// Starts the daemon with a home of its own, not connected to any hub.
    pub fn start(nick: &str) -> anyhow::Result<Self> {
        Self::start_at(nick, Ipv4Addr::LOCALHOST)
    }

    /// Starts the daemon at another address of this machine.
    pub fn start_at(nick: &str, address: Ipv4Addr) -> anyhow::Result<Self> {
        let home = tempfile::Builder::new()
            .prefix("quorate-eiskalt-")
            .tempdir()
            .context("creating a directory")?;
        for dir in ["conf", "local", "share", "got", "got/tmp"] {
            fs::create_dir(home.path().join(dir)).context("creating a directory")?;
        }
        let identity = Identity::of(nick, 1);
        // Three ports in a row: for JSON-RPC, for clients, and for clients over TLS.
        let port = free_run(3)?;
        let got = home.path().join("got");
        let settings = settings(nick, &identity, (address, port), &got.display().to_string());
        fs::write(home.path().join("conf/DCPlusPlus.xml"), settings).context("writing the settings")?;
        let mut command = Command::new(stock("eiskaltdcpp-daemon", "eiskaltdcpp-daemon")?);
        command
            .args(["-v", "-D", "-L", "127.0.0.1", "-P", &port.to_string()])
            .arg("-c")
            .arg(home.path().join("conf"))
            .arg("-l")
            .arg(home.path().join("local"))
            .env("HOME", home.path());
        let process = Process::start("eiskaltdcpp-daemon", command, home.path().join("output"))?;
        let eiskalt = Self {
            nick: nick.to_owned(),
            identity,
            home,
            rpc_port: port,
            rpc: Rpc::new()?,
            process,
        };
        eventually("eiskaltdcpp-daemon answers", DEADLINE, || {
            eiskalt.call("show.version", json!({}))
        })?;
        Ok(eiskalt)
    }

    /// Its nick.
    #[must_use]
    pub fn nick(&self) -> &str {
        &self.nick
    }

    /// Whether the daemon is still running.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.process.is_alive()
    }

    /// PID and CID of the client.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Path of the shared file `name`. Create it before calling [`Self::share`].
    #[must_use]
    pub fn shared(&self, name: &str) -> PathBuf {
        self.home.path().join("share").join(name)
    }

    /// Path of the downloaded file `name`.
    #[must_use]
    pub fn got(&self, name: &str) -> PathBuf {
        self.home.path().join("got").join(name)
    }

    /// Shares its directory under the name `pubeis`, and waits until the files have been read.
    pub fn share(&self) -> anyhow::Result<()> {
        let directory = format!("{}/", self.shared("").display().to_string().trim_end_matches('/'));
        self.call("share.add", json!({"directory": directory, "virtname": "pubeis"}))?;
        self.call("share.refresh", json!({}))?;
        eventually("eiskaltdcpp-daemon has read its files", DEADLINE, || {
            let status = self.call("hash.status", json!({}))?;
            ensure!(status["filesleft"] == 0 && status["status"] == "idle", "{status}");
            Ok(())
        })
    }

    /// Connects to a hub.
    pub fn open(&self, url: &str) -> anyhow::Result<()> {
        self.call("hub.add", json!({"huburl": url, "enc": ""}))?;
        Ok(())
    }

    /// Nicks of the users that the client sees on the hub.
    pub fn users(&self, url: &str) -> anyhow::Result<Vec<String>> {
        let answer = self.call("hub.getusers", json!({"huburl": url, "separator": SEPARATOR}))?;
        Ok(split(&answer))
    }

    /// Sends a chat message to all users.
    pub fn say(&self, url: &str, text: &str) -> anyhow::Result<()> {
        self.call("hub.say", json!({"huburl": url, "message": text}))?;
        Ok(())
    }

    /// Sends a private message.
    pub fn tell(&self, url: &str, nick: &str, text: &str) -> anyhow::Result<()> {
        self.call("hub.pm", json!({"huburl": url, "nick": nick, "message": text}))?;
        Ok(())
    }

    /// The lines of chat that it saw since the last call.
    pub fn chat(&self, url: &str) -> anyhow::Result<Vec<String>> {
        let answer = self.call("hub.getchat", json!({"huburl": url, "separator": SEPARATOR}))?;
        Ok(split(&answer))
    }

    /// Searches for a word, retrying until a result has the name `hit`.
    pub fn search(&self, url: &str, word: &str, hit: &str) -> anyhow::Result<()> {
        eventually("eiskaltdcpp-daemon finds", DEADLINE, || {
            self.call("search.send", json!({"searchstring": word}))?;
            eventually("a response arrives", DEADLINE / 6, || {
                let answer = self.call("search.getresults", json!({"huburl": url}))?;
                ensure!(answer.to_string().contains(hit), "the hits are {answer}");
                Ok(())
            })
        })
    }

    /// Fetches a user's file list, retrying until it contains `target` (`pub
    /// ame`), and downloads that file into [`Self::got`].
    pub fn download(&self, url: &str, nick: &str, target: &str) -> anyhow::Result<()> {
        let to = format!("{}/", self.got("").display().to_string().trim_end_matches('/'));
        eventually("eiskaltdcpp-daemon gets a file list", DEADLINE, || {
            self.call("list.download", json!({"huburl": url, "nick": nick}))?;
            eventually("the list names the file", DEADLINE / 12, || {
                let lists = self.call("list.local", json!({"separator": SEPARATOR}))?;
                let names = split(&lists);
                let list = names.iter().find(|list| list.starts_with(&format!("{nick}.")));
                let list = list.with_context(|| format!("the lists are {lists}"))?;
                self.call("list.close", json!({"filelist": list})).ok();
                self.call("list.open", json!({"filelist": list}))?;
                let wanted = json!({"filelist": list, "target": target, "downloadto": to});
                let answer = self.call("list.downloadfile", wanted)?;
                ensure!(answer == 0, "{list} has no {target}: {answer}");
                Ok(())
            })
        })
    }

    /// Local ports of the client's connections to this port of loopback. They change when it connects again.
    pub fn connections_to(&self, port: u16) -> anyhow::Result<Vec<u16>> {
        connections(self.process.pid(), port)
    }

    /// The daemon's output, which includes every ADC line sent to or received from the hub.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.output()
    }

    fn call(&self, method: &str, params: Value) -> anyhow::Result<Value> {
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        let answer = self.rpc.post(self.rpc_port, &request)?;
        if let Some(error) = answer.get("error").filter(|error| !error.is_null()) {
            bail!("{method} answers {error}");
        }
        Ok(answer.get("result").cloned().unwrap_or_default())
    }
}

impl Drop for Eiskalt {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            eprintln!("--- the end of what {} printed:\n{end}", self.nick);
        }
    }
}

fn split(list: &Value) -> Vec<String> {
    let text = list.as_str().unwrap_or_default();
    let parts = text.split(SEPARATOR).filter(|part| !part.is_empty());
    parts.map(str::to_owned).collect()
}

/// The settings of an active client that uses TLS for transfers if the peer supports it.
fn settings(nick: &str, identity: &Identity, (address, port): (Ipv4Addr, u16), got: &str) -> String {
    let address = address.to_string();
    let texts = [
        ("Nick", nick),
        // The setting that is called CID holds the PID.
        ("CID", &identity.pid),
        ("DownloadDirectory", &format!("{got}/")),
        ("TempDownloadDirectory", &format!("{got}/tmp/")),
        ("ExternalIp", &address),
        ("BindAddress", &address),
    ];
    let numbers = [
        ("InPort", port + 1),
        ("UDPPort", port + 1),
        ("TLSPort", port + 2),
        ("UseTLS", 1),
        ("RequireTLS", 0),
        ("UseDHT", 0),
        ("IncomingConnections", 0),
        ("NoIpOverride", 1),
        ("AutoDetectIncomingConnection", 0),
        // Seconds; the daemon's own default.
        ("ReconnectDelay", 15),
        ("Slots", 5),
        // Seconds; the default is a minute, and a test searches more often.
        ("MinimumSearchInterval", 2),
    ];
    let mut xml = String::from(
        "<?xml version=\"1.0\" encoding=\"utf-8\" standalone=\"yes\"?>\n<DCPlusPlus><Settings>\n",
    );
    for (name, value) in texts {
        xml.push_str(&format!("<{name} type=\"string\">{value}</{name}>\n"));
    }
    for (name, value) in numbers {
        xml.push_str(&format!("<{name} type=\"int\">{value}</{name}>\n"));
    }
    xml.push_str("</Settings></DCPlusPlus>\n");
    xml
}

/// The local ports of a process's established connections to a port, as Linux shows them
/// (proc_pid_net_tcp(5)).
fn connections(pid: u32, port: u16) -> anyhow::Result<Vec<u16>> {
    let own: Vec<String> = fs::read_dir(format!("/proc/{pid}/fd"))
        .context("reading the open files")?
        .filter_map(|entry| Some(fs::read_link(entry.ok()?.path()).ok()?.display().to_string()))
        .collect();
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).context("reading the connections")?;
    let port_of = |address: &str| u16::from_str_radix(address.rsplit(':').next()?, 16).ok();
    let local = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let &[_, local, remote, "01", _, _, _, _, _, inode, ..] = fields.as_slice() else {
            return None;
        };
        let is_own = own.contains(&format!("socket:[{inode}]"));
        (is_own && port_of(remote) == Some(port)).then(|| port_of(local))?
    };
    Ok(table.lines().filter_map(local).collect())
}

/// JSON-RPC over HTTP.
#[derive(Debug)]
struct Rpc {
    runtime: Runtime,
    client: reqwest::Client,
}

impl Rpc {
    fn new() -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("starting a runtime for HTTP")?;
        let client = reqwest::Client::builder()
            .timeout(ANSWER_WITHIN)
            .no_proxy()
            // The daemon serves one connection after the other, so none is kept open.
            .pool_max_idle_per_host(0)
            .build()
            .context("creating an HTTP client")?;
        Ok(Self { runtime, client })
    }

    fn post(&self, port: u16, request: &Value) -> anyhow::Result<Value> {
        let url = format!("http://127.0.0.1:{port}/");
        self.runtime.block_on(async {
            let sent = self.client.post(&url).json(request).send().await;
            let answer = sent.with_context(|| format!("asking {request}"))?;
            let text = answer
                .text()
                .await
                .with_context(|| format!("reading the response to {request}"))?;
            serde_json::from_str(&text).with_context(|| format!("{request} is answered with {text:?}"))
        })
    }
}
