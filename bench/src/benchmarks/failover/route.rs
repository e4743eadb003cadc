//! Measures when a member became leader, and when the API server published the new EndpointSlice.

use std::io::BufReader;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use e2e::Admin;
use e2e::clock::{eventually, now};
use e2e::kubernetes::{DEADLINE, Resource};
use operator_api::Role;
use parking_lot::Mutex;
use serde_json::Value;

/// Watches the EndpointSlice of a resource's leader with a long-running kubectl.
#[derive(Debug)]
pub(crate) struct Route {
    seen: Arc<Mutex<Vec<(Instant, String)>>>,
    watch: Child,
    thread: Option<JoinHandle<()>>,
}

impl Route {
    /// Starts the watch and waits for its first event.
    pub(crate) fn watch(resource: &Resource<'_>) -> anyhow::Result<Self> {
        let field = format!("metadata.name={}", resource.slice());
        let arguments = [
            "get",
            "endpointslice",
            "--watch",
            "-o",
            "json",
            "--field-selector",
            &field,
        ];
        let space = resource.space();
        let mut watch = space
            .cluster()
            .command(&space.here(&arguments))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("watching a slice")?;
        let output = watch.stdout.take().context("kubectl has no output")?;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let all = seen.clone();
        let thread = std::thread::spawn(move || {
            let slices = serde_json::Deserializer::from_reader(BufReader::new(output)).into_iter::<Value>();
            for slice in slices.map_while(Result::ok) {
                let uid = slice["endpoints"][0]["targetRef"]["uid"].as_str();
                all.lock().push((now(), uid.unwrap_or_default().to_owned()));
            }
        });
        let route = Self {
            seen,
            watch,
            thread: Some(thread),
        };
        eventually("the slice is watched", DEADLINE, || {
            ensure!(!route.seen.lock().is_empty(), "nothing was seen");
            Ok(())
        })?;
        Ok(route)
    }

    /// The first time after `since` at which the slice pointed to a pod other than the one with this UID.
    #[must_use]
    pub(crate) fn moved(&self, since: Instant, uid: &str) -> Option<Instant> {
        let seen = self.seen.lock();
        seen.iter()
            .find(|(at, to)| *at >= since && to != uid)
            .map(|(at, _)| *at)
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        self.watch.kill().ok();
        self.watch.wait().ok();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

/// Interval for polling a member.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls members to find out when one becomes leader.
#[derive(Debug)]
pub(crate) struct Election {
    won: Arc<Mutex<Option<Instant>>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Election {
    /// Starts polling these admin ports, one thread each.
    #[must_use]
    pub(crate) fn watch(members: Vec<String>) -> Self {
        let (won, stop) = (Arc::new(Mutex::new(None)), Arc::new(AtomicBool::new(false)));
        let threads = members.into_iter().map(|member| {
            let (won, stop) = (won.clone(), stop.clone());
            std::thread::spawn(move || {
                let Ok(admin) = Admin::new() else { return };
                while !stop.load(Ordering::Relaxed) {
                    let status = admin.status_at(&member).ok();
                    let leads = status.is_some_and(|status| {
                        status.role == Role::Leader && status.detail.is_some_and(|detail| detail.serving)
                    });
                    if leads {
                        won.lock().get_or_insert_with(now);
                        return;
                    }
                    std::thread::sleep(POLL_INTERVAL);
                }
            })
        });
        let threads = threads.collect();
        Self { won, stop, threads }
    }

    /// When a member first reported that it is the serving leader.
    #[must_use]
    pub(crate) fn won(&self) -> Option<Instant> {
        *self.won.lock()
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}
