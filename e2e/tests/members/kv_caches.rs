//! A key-value edge cache serves reads and queues writes while its WAN link is down, and catches up without fetching
//! again what it already has.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::namespace::isolated;
use e2e::process::Process;
use e2e::wan::{LinkQuality, WanLink};
use e2e::{Admin, eventually};
use serde_json::{Value, json};

/// The machine behind the WAN link. The others are the members.
const CACHE: usize = 4;

/// Builds a curl command that runs on a machine and requests a path from the local store.
fn curl(number: usize, words: &[&str], path: &str) -> Command {
    let mut command = Command::new("ip");
    command
        .args(["netns", "exec", &format!("m{number}"), "curl", "-sS"])
        .args(words)
        .arg(format!("http://{}:2391/v1/{path}", address(number)));
    command
}

/// Sends a request to the store on a machine. Returns the status and the JSON body of the response.
fn ask(number: usize, words: &[&str], path: &str) -> anyhow::Result<(u16, Value)> {
    let words = [&["-w", "\n%{http_code}"], words].concat();
    let output = curl(number, &words, path).output().context("running curl")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let (json, status) = text.rsplit_once('\n').context("curl printed no status")?;
    let error = String::from_utf8_lossy(&output.stderr);
    let json = serde_json::from_str(json).with_context(|| format!("{path} on machine {number}: {error}"))?;
    Ok((status.parse()?, json))
}

/// Checks the response of the store on a machine to a read.
fn holds(number: usize, path: &str, status: u16, value: &str) -> anyhow::Result<()> {
    let (came, json) = ask(number, &[], path)?;
    ensure!(
        came == status && json["value"] == value,
        "{path} on machine {number}: {came} {:.200}",
        json.to_string()
    );
    Ok(())
}

/// Changes something at a member of the group.
fn change(words: &[&str], path: &str) -> anyhow::Result<()> {
    let (status, json) = ask(1, words, &format!("{path}?blocking=true"))?;
    ensure!(status == 200 && json["valid"] == true, "{path}: {status} {json}");
    Ok(())
}

/// Checks that the edge cache has copied everything up to a revision. Until then it forwards reads to the group.
fn has_copied(revision: &Value) -> anyhow::Result<()> {
    let status = Admin::new()?.status_at(&format!("{}:9411", address(CACHE)))?;
    let detail = status.detail.context("no detail")?;
    let store = &detail.service_detail;
    ensure!(detail.ready && store["revision"] == *revision, "{store}");
    Ok(())
}

/// Watches the keys of the cache from a revision on.
fn watch(from: &Value, log: &Path) -> anyhow::Result<Process> {
    let path = format!("watch/app/?from={from}");
    Process::start("a watch", curl(CACHE, &["-N"], &path), log.to_owned())
}

/// Three members, and an edge cache behind a lossy WAN link.
struct Edge {
    machines: Machines,
    line: WanLink,
    /// The arguments that start the edge cache.
    cache: Vec<String>,
    /// The value of `app/large`.
    large: String,
}

impl Edge {
    /// Starts the members, stores some keys there, and lets the cache copy them.
    fn start(place: &Path) -> anyhow::Result<Self> {
        let mut machines = Machines::connect(CACHE, place)?;
        let quality = LinkQuality {
            loss: 0.02,
            delay: Duration::from_millis(10),
            seed: 1,
        };
        let line = machines.add_wan_link(CACHE, quality)?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = "10.0.0.1,10.0.0.2,10.0.0.3";
        let member = ["run", "kv", "--seeds", seeds, "--secret-file", &secret];
        (1..CACHE).try_for_each(|number| machines.start(number, &member))?;
        let large = "large ".repeat(150_000);
        let file = place.join("large");
        std::fs::write(&file, &large).context("writing a value")?;
        let file = file.display().to_string();
        eventually("the group takes a value", DEADLINE, || {
            change(&["-T", &file], "kv/app/large")
        })?;
        for key in ["kv/app/gone", "kv/other"] {
            change(&["-X", "PUT", "-d", "old"], key)?;
        }
        let cache = [&member[..], &["--role", "cache", "--prefixes", "app/"]].concat();
        machines.start(CACHE, &cache)?;
        eventually("the copy", DEADLINE, || has_copied(&json!(3)))?;
        Ok(Self {
            machines,
            line,
            cache: cache.into_iter().map(str::to_owned).collect(),
            large,
        })
    }

    /// Kills the cache, and starts it again.
    fn restart_cache(&mut self) -> anyhow::Result<()> {
        self.machines.kill(CACHE);
        let words: Vec<_> = self.cache.iter().map(String::as_str).collect();
        self.machines.start(CACHE, &words)
    }

    /// Checks the edge cache's responses while its link is down.
    fn answers_alone(&self) -> anyhow::Result<()> {
        holds(CACHE, "kv/app/large?consistent=false", 200, &self.large)?;
        holds(CACHE, "kv/app/mine?consistent=false", 200, "mine")?;
        holds(CACHE, "kv/app/none?consistent=false", 200, "")?;
        // These requests need the group.
        for path in [
            "kv/app/large?timeoutMs=200",
            "kv/other?consistent=false&timeoutMs=200",
        ] {
            let (status, json) = ask(CACHE, &[], path)?;
            ensure!(
                status == 504 && json["timeout"] == true,
                "{path}: {status} {json}"
            );
        }
        has_queued(1)
    }
}

/// Checks the number of queued offline writes at the edge cache.
fn has_queued(writes: u64) -> anyhow::Result<()> {
    let (_, outbox) = ask(CACHE, &[], "outbox")?;
    ensure!(outbox["pending"] == writes, "{outbox}");
    Ok(())
}

#[test]
fn cache_reads_and_queues_writes_while_its_wan_link_is_down() {
    isolated(
        "kv_caches::cache_reads_and_queues_writes_while_its_wan_link_is_down",
        || {
            let place = tempfile::tempdir().context("creating a directory")?;
            let mut edge = Edge::start(place.path())?;
            // The edge cache forwards requests for other keys, and those that need a quorum, to the group.
            holds(CACHE, "kv/other?consistent=false", 200, "old")?;
            let through = "kv/app/through?blocking=true";
            let (status, answer) = ask(CACHE, &["-X", "PUT", "-d", "by the cache"], through)?;
            ensure!(status == 200 && answer["valid"] == true, "{status} {answer}");
            let revision = &answer["revision"];
            eventually("the change at the cache", DEADLINE, || has_copied(revision))?;

            edge.line.cut(true);
            let mine = ["-X", "PUT", "-d", "mine"];
            let (status, answer) = ask(CACHE, &mine, "kv/app/mine?consistent=false")?;
            ensure!(status == 202 && answer["remembered"] == true, "{status} {answer}");
            edge.answers_alone()?;
            change(&["-X", "DELETE"], "kv/app/gone")?;
            change(&["-X", "PUT", "-d", "new"], "kv/app/new")?;
            edge.restart_cache()?;
            eventually("the same after a restart", DEADLINE, || edge.answers_alone())?;
            let watch = watch(revision, &place.path().join("events"))?;
            let told = |what: &str| {
                let events = watch.output();
                ensure!(events.contains(what), "{events}");
                Ok(())
            };
            eventually("an old event", DEADLINE, || told("app/through"))?;

            let before = edge.line.passed();
            edge.line.cut(false);
            eventually("the write at the group", DEADLINE, || {
                holds(1, "kv/app/mine", 200, "mine")
            })?;
            eventually("the events of the outage", DEADLINE, || {
                ["event: delete", "app/new", "app/mine"]
                    .into_iter()
                    .try_for_each(told)
            })?;
            holds(CACHE, "kv/app/gone?consistent=false", 200, "")?;
            eventually("an empty outbox", DEADLINE, || has_queued(0))?;
            let came = edge.line.passed().arrived - before.arrived;
            eprintln!("{came} bytes came for three small changes, with all handshakes");
            ensure!(came < 50_000, "{came} bytes came");
            let listed = edge
                .machines
                .run(1, &["status", "--dir", "/var/lib/quorate/kv"])?;
            ensure!(listed.contains(" cache "), "{listed}");
            let command = ["kv", "get", "app/new", "--local", "--dir", "/var/lib/quorate/kv"];
            let got = edge.machines.run(CACHE, &command)?;
            ensure!(got == "new", "{got}");
            Ok(())
        },
    )
    .unwrap();
}

#[test]
fn cache_keeps_its_keys_for_an_empty_group() {
    isolated("kv_caches::cache_keeps_its_keys_for_an_empty_group", || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(CACHE, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let member = ["run", "kv", "--seeds", "10.0.0.1", "--secret-file", &secret];
        let put = |value| {
            eventually("a write", DEADLINE, || {
                change(&["-X", "PUT", "-d", value], "kv/key")
            })
        };
        let cache_has = |value| holds(CACHE, "kv/key?consistent=false", 200, value);
        machines.start(1, &member)?;
        put("old")?;
        machines.start(CACHE, &[&member[..], &["--role", "cache"]].concat())?;
        let revision = ask(1, &[], "kv/key")?.1["revision"].clone();
        eventually("the first copy", DEADLINE, || has_copied(&revision))?;

        machines.kill(1);
        std::fs::remove_dir_all(machines.disk(1).join("kv"))?;
        machines.start(1, &member)?;
        eventually("the alarm", DEADLINE, || {
            let status = Admin::new()?.status_at(&format!("{}:9411", address(CACHE)))?;
            let alarm = status
                .detail
                .and_then(|detail| detail.alarm)
                .context("no alarm")?;
            ensure!(alarm.contains("lead to an empty group"), "{alarm}");
            Ok(())
        })?;
        cache_has("old")?;
        put("new")?;
        eventually("the key of the new group", DEADLINE, || cache_has("new"))
    })
    .unwrap();
}

#[test]
fn cache_whose_seed_never_responds_is_found_by_commands() {
    isolated(
        "kv_caches::cache_whose_seed_never_responds_is_found_by_commands",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = Machines::connect(1, place.path())?;
            let (secret, silent) = (
                machines.secret_file()?.display().to_string(),
                std::net::TcpListener::bind("0.0.0.0:0")?,
            );
            let seed = format!("10.0.0.254:{}", silent.local_addr()?.port());
            machines.start(
                1,
                &[
                    "run",
                    "kv",
                    "--role",
                    "cache",
                    "--seeds",
                    &seed,
                    "--secret-file",
                    &secret,
                ],
            )?;
            eventually("the admin port", DEADLINE, || {
                Admin::new()?.status_at(&format!("{}:9411", address(1)))
            })?;
            let listed = machines.run(1, &["status", "--dir", "/var/lib/quorate/kv"])?;
            ensure!(listed.contains(" cache "), "{listed}");
            Ok(())
        },
    )
    .unwrap();
}
