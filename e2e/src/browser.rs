//! Chromium without a window, driven through its DevTools protocol on a pipe.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::firmware::BOOT_WITHIN;
use crate::program::stock;

/// A browser with one tab. Start it only in a network namespace of the test's own.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    pipe: BufReader<UnixStream>,
    /// The DevTools session of the tab; `None` until there is one.
    session: Option<Value>,
    last_id: u64,
}

impl Browser {
    /// Opens `url`. The browser keeps its profile in `scratch`.
    pub fn open(url: &str, scratch: &Path) -> anyhow::Result<Self> {
        let (pipe, theirs) = UnixStream::pair()?;
        // Chromium's first start takes as long as an emulated machine's.
        pipe.set_read_timeout(Some(BOOT_WITHIN))?;
        // It reads commands from descriptor 3, and writes to 4. Its sandbox refuses to run as root.
        let process = Command::new("sh")
            .args(["-c", r#"exec "$@" 3<&0 4>&0"#, "sh"])
            .arg(stock("chromium-headless-shell", "chromium-headless-shell")?)
            .args([
                "--remote-debugging-pipe",
                "--no-sandbox",
                "--disable-gpu",
                "--no-proxy-server",
                // As a reader does who accepts a member's own certificate.
                "--ignore-certificate-errors",
            ])
            .arg(format!("--user-data-dir={}", scratch.join("browser").display()))
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()
            .context("starting Chromium")?;
        let mut browser = Self {
            process,
            pipe: BufReader::new(pipe),
            session: None,
            last_id: 0,
        };
        let tab = browser.call("Target.createTarget", &json!({"url": url}))?;
        let attach = json!({"targetId": tab["targetId"], "flatten": true});
        browser.session = Some(browser.call("Target.attachToTarget", &attach)?["sessionId"].take());
        Ok(browser)
    }

    /// Gives the tab a screen of this size in CSS pixels.
    pub fn resize(&mut self, width: u32, height: u32) -> anyhow::Result<()> {
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &screen).map(drop)
    }

    /// The value of a JavaScript expression in the page.
    pub fn evaluate(&mut self, expression: &str) -> anyhow::Result<Value> {
        let asked = json!({"expression": expression, "returnByValue": true});
        let mut evaluated = self.call("Runtime.evaluate", &asked)?;
        ensure!(evaluated.get("exceptionDetails").is_none(), "{evaluated}");
        Ok(evaluated["result"]["value"].take())
    }

    /// Saves what the screen shows as a PNG file.
    pub fn save_picture(&mut self, path: &Path) -> anyhow::Result<()> {
        let picture = self.call("Page.captureScreenshot", &json!({}))?;
        let encoded = picture["data"].as_str().context("there is no picture")?;
        std::fs::write(path, data_encoding::BASE64.decode(encoded.as_bytes())?).context("saving a picture")
    }

    fn call(&mut self, method: &str, parameters: &Value) -> anyhow::Result<Value> {
        self.last_id += 1;
        let mut call = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        self.pipe.get_mut().write_all(format!("{call}\0").as_bytes())?;
        loop {
            let mut message = Vec::new();
            self.pipe
                .read_until(0, &mut message)
                .with_context(|| format!("waiting for {method}"))?;
            ensure!(message.pop() == Some(0), "Chromium has ended");
            let mut message: Value = serde_json::from_slice(&message)?;
            if message["id"] == self.last_id {
                ensure!(message.get("error").is_none(), "{method}: {message}");
                return Ok(message["result"].take());
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
