//! A group's configuration changes on all machines while clients are served, and no process restarts.

mod admin_access;
mod caches;
mod closed;
mod effects;
mod probes;
mod restart;
mod restore;
mod stalls;
mod store;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, now};
use e2e::data::{MIB, random_bytes};
use e2e::machines::{CONFIG_FILE, Machines};
use e2e::namespace::isolated;
use e2e::{AdcUser, Client, Link, Proxy, eventually};
use operator_api::ServiceKind;
use rustix::process::Signal;
use serde_json::{Value, json};

const ALL: [usize; 3] = [1, 2, 3];
const CACHE: usize = 4;

/// A member's file with these options of the service.
fn file(service: &Value) -> Value {
    json!({"seeds": ["10.0.0.1", "10.0.0.2", "10.0.0.3"], "addresses": ["10.0.0.100/24"], "service": service})
}

/// Runs a test on three members that start from the same file. A fourth machine is left to the test.
fn on_three(test: &str, service: &Value, run: impl FnOnce(&mut Machines) -> anyhow::Result<()>) {
    isolated(&format!("group_config::{test}"), || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let kind: ServiceKind = serde_json::from_value(service["kind"].clone())?;
        let mut machines = Machines::connect(4, place.path())?.running(kind);
        for number in ALL {
            fs::create_dir(machines.disk(number).join("srv"))?;
            machines.configure(number, &file(service))?;
            machines.start_configured(number)?;
        }
        machines.leader(&ALL, 3)?;
        await_history(&machines, "the members' files")?;
        run(&mut machines)
    })
    .expect("the test passes");
}

/// Applies these options from a follower, and checks that the members run them without having restarted.
fn apply(machines: &Machines, service: &Value) -> anyhow::Result<String> {
    let running = Vec::from_iter(ALL.into_iter().filter(|number| machines.agent(*number).is_ok()));
    let starts = || {
        running.iter().map(|number| {
            Ok(machines
                .agent(*number)?
                .output()
                .matches("the member runs")
                .count())
        })
    };
    let before: anyhow::Result<Vec<_>> = starts().collect();
    fs::write(
        machines.disk(running[0]).join("next.json"),
        format!("{:#}", file(service)),
    )?;
    let started = now();
    let said = machines.run(running[0], &["config", "apply", "/var/lib/quorate/next.json"])?;
    eprintln!("in force on all members after {:?}: {said}", started.elapsed());
    ensure!(
        !said.contains("does not run") && before? == starts().collect::<anyhow::Result<Vec<_>>>()?,
        "{said}"
    );
    Ok(said)
}

/// Waits until the leader serves `content` under `name`.
fn await_file(machines: &Machines, running: &[usize], name: &str, content: &[u8]) -> anyhow::Result<()> {
    eventually(&format!("{name} is served"), DEADLINE, || {
        machines.serves(machines.leader(running, 3)?, name, content)
    })
}

fn await_status(machines: &Machines, code: i32, part: &str) -> anyhow::Result<()> {
    eventually(&format!("status says `{part}`"), DEADLINE, || {
        let said = machines.outcome(1, &["status", "--check"])?;
        ensure!(said.0 == code && said.1.contains(part), "{said:?}");
        Ok(())
    })
}

fn await_history(machines: &Machines, part: &str) -> anyhow::Result<()> {
    eventually(&format!("the history says `{part}`"), DEADLINE, || {
        let history = machines.run(1, &["config", "history"])?;
        ensure!(history.contains(part), "{history}");
        Ok(())
    })
}

/// Runs a command on the first machine, with `input` in the file that `@` stands for.
fn command(machines: &Machines, line: &str, input: impl std::fmt::Display) -> anyhow::Result<(i32, String)> {
    fs::write(machines.disk(1).join("input"), input.to_string())?;
    machines.outcome(
        1,
        &Vec::from_iter(line.replace('@', "/var/lib/quorate/input").split(' ')),
    )
}

/// What curl prints, followed by the HTTP status.
fn curl(arguments: &[&str]) -> anyhow::Result<String> {
    let output = std::process::Command::new("curl")
        .args(["-s", "-m", "20", "-w", "%{http_code}"])
        .args(arguments)
        .output()?;
    Ok(String::from_utf8(output.stdout)?)
}

fn lead(machines: &Machines, number: usize) -> anyhow::Result<()> {
    eventually(&format!("machine {number} leads"), DEADLINE, || {
        if machines.leader(&ALL, 3)? != number {
            let id = machines.status(number)?.node_id.context("no node id")?;
            machines.run(number, &["members", "transfer", &id.to_string()])?;
        }
        ensure!(machines.leader(&ALL, 3)? == number);
        Ok(())
    })
}

fn rule(target: &str) -> Value {
    json!({"kind": "tftp", "names": [{"pattern": "^default$", "to": [target]}]})
}

#[test]
fn rule_changes_during_a_download_and_reaches_the_cache_and_a_member_that_was_down() {
    let name = "rule_changes_during_a_download_and_reaches_the_cache_and_a_member_that_was_down";
    on_three(name, &rule("old"), |machines| {
        let old = random_bytes(1, MIB);
        machines.put(1, "old", &old)?;
        machines.put(1, "new", b"new")?;
        machines.configure(
            CACHE,
            &json!({"seeds": ["10.0.0.1", "10.0.0.2"], "role": "cache", "service": rule("old")}),
        )?;
        machines.start_configured(CACHE)?;
        eventually("the cache serves", DEADLINE, || {
            machines.serves(CACHE, "default", &old)
        })?;
        lead(machines, 2)?;
        machines.kill(3);

        let proxy = Proxy::to(
            "10.0.0.100:69".parse()?,
            Link {
                delay: Duration::from_millis(1),
                ..Link::default()
            },
        )?;
        let begun = proxy.at_block(10);
        let mut download =
            Client::TftpHpa.start(proxy.port(), "default", &machines.disk(CACHE).join("download"))?;
        begun.recv_timeout(DEADLINE)?;
        let said = apply(machines, &rule("new"))?;
        ensure!(
            said.contains("changes service.names") && said.contains("gets the change when it returns"),
            "{said}"
        );
        let applied = now();
        eventually("the cache has the rule", DEADLINE, || {
            machines.serves(CACHE, "default", b"new")
        })?;
        eprintln!("in force on the cache {:?} later", applied.elapsed());
        await_file(machines, &[1, 2], "default", b"new")?;
        download.ends_identical(&old, DEADLINE)?;

        machines.start_configured(3)?;
        lead(machines, 3)?;
        await_file(machines, &ALL, "default", b"new")?;
        await_status(
            machines,
            4,
            "cache 10.0.0.4 needs help: this machine's service.names is ignored",
        )?;

        fs::write(
            machines.disk(1).join("bad.json"),
            "{\"service\": {\"names\": [\n{\"pattern\": \"a\"},\n{\"pattern\": \"(\"}]}}",
        )?;
        let (code, said) = machines.outcome(1, &["config", "apply", "/var/lib/quorate/bad.json"])?;
        ensure!(code == 1 && said.contains("bad.json, line 3"), "{said}");
        let (code, said) = machines.outcome(2, &["config", "diff", CONFIG_FILE])?;
        ensure!(
            code == 3 && said.contains("+ service.names") && said.contains("old"),
            "{said}"
        );
        machines.run(2, &["config", "rollback"])?;
        await_file(machines, &ALL, "default", &old)?;
        eventually("the cache rolls back", DEADLINE, || {
            machines.serves(CACHE, "default", &old)
        })?;
        await_status(machines, 0, "tftp is healthy")?;
        let history = machines.run(3, &["config", "history"])?;
        ensure!(
            history.contains("next.json") && history.contains("rollback to version 1"),
            "{history}"
        );
        Ok(())
    });
}

#[test]
fn edited_file_raises_an_alarm_until_most_members_have_the_edit() {
    on_three(
        "edited_file_raises_an_alarm_until_most_members_have_the_edit",
        &rule("old"),
        |machines| {
            machines.put(1, "new", b"new")?;
            let edit = |machines: &Machines, number, fields: &Value| {
                machines.configure(number, fields)?;
                machines.agent(number)?.signal(Signal::HUP)
            };
            edit(machines, 2, &file(&rule("new")))?;
            await_status(
                machines,
                4,
                "10.0.0.2 needs help: this machine's edit of service.names",
            )?;
            ensure!(machines.run(1, &["config", "show"])?.contains("old"));
            lead(machines, 3)?;
            edit(machines, 1, &file(&rule("new")))?;
            await_file(machines, &ALL, "default", b"new")?;
            // The stale file of a returning machine rolls nothing back.
            machines.start_configured(3)?;
            lead(machines, 3)?;
            await_status(machines, 0, "tftp is healthy")?;
            await_file(machines, &ALL, "default", b"new")?;
            edit(machines, 3, &file(&json!({"kind": "tftp", "nmes": []})))?;
            await_status(machines, 4, "the configuration cannot be reloaded")?;
            edit(machines, 3, &file(&rule("new")))?;
            await_status(machines, 0, "tftp is healthy")?;
            await_file(machines, &ALL, "default", b"new")?;

            // The virtual IP changes while the members run. Timing needs a restart, and says so.
            let mut moved = file(&rule("new"));
            (moved["addresses"], moved["timing"]) = (json!(["10.0.0.101/24"]), json!("edge"));
            machines.configure(1, &moved)?;
            let said = machines.run(1, &["config", "apply", CONFIG_FILE])?;
            ensure!(
                said.contains("restart 10.0.0.2 to put timing into force"),
                "{said}"
            );
            eventually("the leader has only the new virtual IP", DEADLINE, || {
                ensure!(
                    machines.holders("10.0.0.101")? == [machines.leader(&ALL, 3)?]
                        && machines.holders("10.0.0.100")?.is_empty()
                );
                Ok(())
            })?;
            for number in ALL {
                machines.kill(number);
                machines.start_configured(number)?;
                machines.leader(&ALL, 3)?;
            }
            await_status(machines, 0, "tftp is healthy")
        },
    );
}

#[test]
fn source_that_is_tied_to_one_machine_is_followed_whoever_leads() {
    let source = json!({"type": "directory", "name": "srv", "directory": "/var/lib/quorate/srv", "member": "10.0.0.1"});
    let service = json!({"kind": "tftp", "sources": [source]});
    on_three(
        "source_that_is_tied_to_one_machine_is_followed_whoever_leads",
        &service,
        |machines| {
            fs::write(machines.disk(2).join("srv/menu"), "stale")?;
            for leader in [2, 3, 1] {
                lead(machines, leader)?;
                let content = format!("edited while {leader} leads");
                fs::write(machines.disk(1).join("srv/menu"), &content)?;
                await_file(machines, &ALL, "menu", content.as_bytes())?;
            }
            machines.kill(1);
            await_file(machines, &[2, 3], "menu", b"edited while 1 leads")
        },
    );
}

/// One connection to the key-value store, which is kept open between requests.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open() -> anyhow::Result<Self> {
        let stream = eventually("the store accepts connections", DEADLINE, || {
            Ok(TcpStream::connect("10.0.0.100:2390")?)
        })?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Writes a key, and returns the HTTP status.
    fn put(&mut self, token: &str) -> anyhow::Result<u16> {
        let head =
            format!("PUT /v1/kv/key?blocking=true HTTP/1.1\r\nHost: kv\r\nAuthorization: Bearer {token}\r\n");
        self.0
            .get_mut()
            .write_all(format!("{head}Content-Length: 1\r\n\r\nx").as_bytes())?;
        let lines = (&mut self.0).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        self.0.read_exact(&mut vec![
            0;
            length.context("the connection was closed")?.parse()?
        ])?;
        Ok(head[0][9..12].parse()?)
    }
}

fn contains(dir: &Path, text: &str) -> anyhow::Result<bool> {
    let found = std::process::Command::new("grep")
        .args(["-rqaF", text])
        .arg(dir)
        .status()?;
    Ok(found.success())
}

#[test]
fn token_changes_under_load_and_is_stored_encrypted() {
    const KEPT: &str = "kept-0123456789abcdef";
    const OLD: &str = "old-0123456789abcdef";
    const NEW: &str = "new-0123456789abcdef";
    on_three(
        "token_changes_under_load_and_is_stored_encrypted",
        &json!({"kind": "kv"}),
        |machines| {
            let allow = |machines: &Machines, token: &str| {
                let tokens = [("kept", KEPT), ("changed", token)]
                    .map(|(name, token)| json!({"name": name, "token": token, "access": "write"}));
                fs::write(
                    machines.disk(1).join("tokens.json"),
                    json!({"tokens": tokens}).to_string(),
                )?;
                apply(machines, &json!({"kind": "kv", "tokensFile": "tokens.json"}))
            };
            allow(machines, OLD)?;
            let (mut kept, mut changed) = (Connection::open()?, Connection::open()?);
            ensure!((changed.put(OLD)?, changed.put(NEW)?) == (200, 401));
            std::thread::scope(|scope| {
                let change = scope.spawn(|| allow(machines, NEW));
                while !change.is_finished() {
                    ensure!(kept.put(KEPT)? == 200);
                }
                change.join().ok().context("the change panicked")?
            })?;
            ensure!(
                (
                    Connection::open()?.put(OLD)?,
                    Connection::open()?.put(NEW)?,
                    kept.put(KEPT)?
                ) == (401, 200, 200)
            );

            machines.run(2, &["backup", "/var/lib/quorate/backup"])?;
            ensure!(!contains(&machines.disk(2), NEW)? && contains(&machines.disk(1), NEW)?);
            ensure!(
                !machines.agent(2)?.output().contains(NEW)
                    && !machines.run(2, &["config", "show"])?.contains(NEW)
            );

            // A group that is restored from the backup has the tokens, although no machine's file names them.
            let backup = fs::read(machines.disk(2).join("backup"))?;
            machines.reset()?;
            let mut restoring = file(&json!({"kind": "kv"}));
            restoring["restoreFrom"] = "/var/lib/quorate/backup".into();
            for number in ALL {
                fs::write(machines.disk(number).join("backup"), &backup)?;
                machines.configure(number, &restoring)?;
                machines.start_configured(number)?;
            }
            machines.leader(&ALL, 3)?;
            eventually("the restored group takes the token", DEADLINE, || {
                ensure!(Connection::open()?.put(NEW)? == 200);
                Ok(())
            })?;
            ensure!(Connection::open()?.put(OLD)? == 401);
            Ok(())
        },
    );
}

#[test]
fn message_of_the_day_changes_while_users_chat() {
    on_three(
        "message_of_the_day_changes_while_users_chat",
        &json!({"kind": "adc", "motd": "old-news"}),
        |machines| {
            let log_in = |nick: &str, host: &str, motd: &str| {
                let address = format!("{host}:1511").parse()?;
                let mut user = eventually("the hub admits users", DEADLINE, || {
                    AdcUser::log_in_at(address, &AdcIdentity::new(nick))
                })?;
                let greeting = user.expect("the message of the day", |line| line.contains("-news"))?;
                ensure!(greeting.contains(motd), "{greeting}");
                anyhow::Ok(user)
            };
            let mut early = log_in("early", "10.0.0.100", "old-news")?;
            early.say("before")?;
            apply(machines, &json!({"kind": "adc", "motd": "fresh-news"}))?;
            for number in ALL {
                let mut late = log_in(&format!("late{number}"), machines.address(number), "fresh-news")?;
                late.say(&format!("hello-{number}"))?;
                early.expect("the chat", |line| line.contains(&format!("hello-{number}")))?;
            }
            Ok(())
        },
    );
}

fn start_cache(machines: &mut Machines, service: &Value) -> anyhow::Result<()> {
    machines.configure(
        CACHE,
        &json!({"seeds": ["10.0.0.1", "10.0.0.2"], "role": "cache", "service": service}),
    )?;
    machines.start_configured(CACHE)
}
