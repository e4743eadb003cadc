//! Background traffic that tolerates no failed request, for testing that planned changes are invisible to clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use anyhow::{anyhow, ensure};

use super::{ClientPod, DEADLINE, KvCluster, LoadBalancer, RequestLoop, TftpCluster, end_and_check};
use crate::Client;
use crate::clock::eventually;
use crate::data::{random_bytes, sha256};
use crate::kv::faults::await_answers;
use crate::kv::load;

/// Name of the file that is fetched.
const FILE: &str = "image";

/// Number of successful requests that each client must make between two steps.
const SOME: u64 = 10;

/// Clients of a TFTP server and of a key-value store, in pods and outside the pod network.
#[derive(Debug)]
pub struct Traffic<'a> {
    inside: [RequestLoop<'a>; 2],
    outside: Downloads,
    load: load::RunningLoad,
    _balancer: LoadBalancer,
}

impl<'a> Traffic<'a> {
    /// The resources of both groups: `boot` and `settings`.
    pub const GROUPS: &'static str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec:
  timing: Edge
  drainSeconds: 10
  service: {type: LoadBalancer, externalTrafficPolicy: Local}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec:
  access: Open
  timing: Edge
  service: {type: NodePort}
"#;

    /// Stores a file and starts to use both groups. The server's Service gets this address.
    pub fn start(
        boot: &TftpCluster<'_>,
        settings: &KvCluster<'_>,
        [one, other]: [&'a ClientPod<'a>; 2],
        address: &str,
    ) -> anyhow::Result<Self> {
        let content = random_bytes(5, 300_000);
        boot.put(FILE, &content)?;
        let balancer = LoadBalancer::give(boot, address)?;
        let fetch = format!(
            "curl -sS --max-time 60 -o /tmp/got tftp://{}/{FILE} && echo '{}  /tmp/got' | sha256sum -c",
            boot.name(),
            sha256(&content)
        );
        let set = format!(
            "said=$(curl -sS --max-time 20 -X PUT -d $n http://{}:2390/v1/kv/count) || {{ echo \"$said\"; exit 1; }}
            case $said in *'\"valid\":true,\"timeout\":false'*) ;; *) echo \"$said\"; exit 1 ;; esac",
            settings.name()
        );
        Ok(Self {
            inside: [
                RequestLoop::start(one, "fetch", &fetch)?,
                RequestLoop::start(other, "set", &set)?,
            ],
            outside: Downloads::start(balancer.address().to_owned(), content),
            load: settings.load()?,
            _balancer: balancer,
        })
    }

    /// Waits until each client has had some more successes.
    pub fn await_progress(&self) -> anyhow::Result<()> {
        for repeated in &self.inside {
            repeated.await_more(SOME)?;
        }
        self.outside.await_more(SOME)?;
        await_answers(&self.load.load, SOME)
    }

    /// Stops all clients and returns a summary. Fails if a request or a transfer failed, or if the store's history is
    /// not linearizable.
    pub fn finish(self) -> anyhow::Result<String> {
        let [fetch, set] = self.inside;
        let (fetched, set, downloads) = (fetch.finish()?, set.finish()?, self.outside.finish()?);
        let refusals = self.load.load.refusals();
        ensure!(refusals.is_empty(), "refused: {refusals:?}");
        let checked = end_and_check(self.load)?;
        ensure!(checked.unknown == 0, "requests without a response: {checked:?}");
        Ok(format!(
            "{fetched} downloads and {set} writes inside, {downloads} downloads outside, {checked:?}"
        ))
    }
}

/// Downloads outside the pod network, one after the other.
#[derive(Debug)]
struct Downloads {
    done: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl Downloads {
    fn start(host: String, content: Vec<u8>) -> Self {
        let (done, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (count, end) = (done.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            let directory = tempfile::tempdir()?;
            let local = directory.path().join(FILE);
            while !end.load(Ordering::Relaxed) {
                let mut download = Client::TftpHpa.start_at(&host, 69, FILE, &local)?;
                download.ends_identical(&content, DEADLINE)?;
                count.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        Self { done, stop, thread }
    }

    fn await_more(&self, more: u64) -> anyhow::Result<()> {
        let wanted = self.done.load(Ordering::Relaxed) + more;
        eventually("external downloads make progress", DEADLINE, || {
            let done = self.done.load(Ordering::Relaxed);
            ensure!(done >= wanted || self.thread.is_finished(), "{done} downloads");
            Ok(())
        })
    }

    fn finish(self) -> anyhow::Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the client panicked"))??;
        Ok(self.done.load(Ordering::Relaxed))
    }
}
