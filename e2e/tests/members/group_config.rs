//! A group's configuration changes on all machines while clients are served, and no process restarts.

mod admin_access;
mod caches;
mod client_cas;
mod closed;
mod effects;
mod files;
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
use e2e::curl::Curl;
use e2e::data::{MIB, random_bytes};
use e2e::machines::{CONFIG_FILE, Machines, RUN};
use e2e::process::Process;
use e2e::{AdcUser, Client, Link, Proxy, Setup, Site, eventually};
use serde_json::{Value, json};

const ALL: [usize; 3] = [1, 2, 3];
const CACHE: usize = 4;
const ARCHIVE: &str = "/var/lib/quorate/archive";

fn names(target: &str) -> Value {
    json!({"names": [{"pattern": "^default$", "to": [target]}]})
}

fn rule(target: &str) -> Setup {
    Setup::tftp().options(names(target))
}

fn refusing(pattern: &str) -> Setup {
    Setup::tftp().options(json!({"names": [{"pattern": pattern, "refuse": true}]}))
}

fn with_http() -> Setup {
    Setup::tftp().options(json!({"http": {"listen": "0.0.0.0:80"}}))
}

/// The file of a member of [`on_three`].
fn file(setup: Setup) -> Value {
    setup.virtual_ip().file(1)
}

/// Runs a test on three members that have committed their common file. A fourth machine is left to the test.
fn on_three(setup: Setup, test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    setup.virtual_ip().spares(1).on_machines(|machines| {
        await_history(machines, "the members' files")?;
        test(machines)
    })
}

fn start_cache(machines: &mut Machines, setup: Setup) -> anyhow::Result<()> {
    machines.configure(
        CACHE,
        &setup.members(2).fields(json!({"role": "cache"})).file(CACHE),
    )?;
    machines.start_configured(CACHE)
}

/// Applies these options on the first machine, and checks that the members run them without having restarted.
fn apply(machines: &Machines, setup: Setup) -> anyhow::Result<String> {
    let count_starts = |agent: &Process| agent.output().matches("the member runs").count();
    let starts = || ALL.map(|number| machines.agent(number).ok().map(count_starts));
    let before = starts();
    let next = machines.write_file(1, "next.json", format!("{:#}", file(setup)))?;
    let started = now();
    let said = machines.cli(&format!("config apply --take-over {next}"))?;
    eprintln!("in force on all members after {:?}: {said}", started.elapsed());
    ensure!(!said.contains("does not run") && before == starts(), "{said}");
    Ok(said)
}

/// Runs a command on the first machine, with `input` in the file that `@` stands for.
fn command(machines: &Machines, line: &str, input: impl ToString) -> anyhow::Result<(i32, String)> {
    machines.cli_outcome(&line.replace('@', &machines.write_file(1, "input", input.to_string())?))
}

/// Changes these options by a command with further `flags`, and keeps all others.
fn change_with(machines: &Machines, flags: &str, options: Value) -> anyhow::Result<(i32, String)> {
    let mut whole: Value = serde_json::from_str(&machines.cli("config show")?)?;
    for (name, value) in options.as_object().context("no object")? {
        match value.as_object().filter(|_| name == "service") {
            Some(service) => service
                .iter()
                .for_each(|(name, value)| whole["service"][name] = value.clone()),
            None => whole[name] = value.clone(),
        }
    }
    command(
        machines,
        format!("config apply @ --take-over {flags}").trim_end(),
        whole,
    )
}

fn change(machines: &Machines, options: Value) -> anyhow::Result<()> {
    let (code, said) = change_with(machines, "", options)?;
    ensure!(code == 0, "{said}");
    Ok(())
}

/// Gives these machines a tokens file with these names.
fn write_tokens(machines: &Machines, numbers: &[usize], names: &[&str]) -> anyhow::Result<()> {
    let token = |name: &&str| json!({"name": name, "token": name.repeat(8), "access": "read"});
    let text = json!({"tokens": Vec::from_iter(names.iter().map(token))}).to_string();
    numbers
        .iter()
        .try_for_each(|number| machines.write_file(*number, "tokens", &text).map(drop))
}

/// Waits until the first machine responds with `status` to a token of [`write_tokens`].
fn await_token(name: &str, status: u16) -> anyhow::Result<()> {
    eventually(&format!("{name} gets {status}"), DEADLINE, || {
        let read = curl("http://10.0.0.1:2391/v1/kv/a?consistent=false");
        responds(read.token(&name.repeat(8)), status)
    })
}

fn block_all(machines: &Machines, matching: &str) -> anyhow::Result<()> {
    ALL.iter()
        .try_for_each(|&number| machines.block(number, matching))
}

/// Waits until the leader serves `content` under `name`.
fn await_file(machines: &Machines, running: &[usize], name: &str, content: &[u8]) -> anyhow::Result<()> {
    eventually(&format!("{name} is served"), DEADLINE, || {
        machines.serves(machines.leader(running, 3)?, name, content)
    })
}

fn await_status(machines: &Machines, code: i32, part: &str) -> anyhow::Result<()> {
    machines.await_cli("status --check", code, part).map(drop)
}

fn await_history(machines: &Machines, part: &str) -> anyhow::Result<()> {
    machines.await_cli("config history", 0, part).map(drop)
}

fn curl(url: impl AsRef<str>) -> Curl {
    e2e::curl(url).args(["-m", "20"])
}

/// Sends a request that must get this HTTP status.
fn responds(request: Curl, status: u16) -> anyhow::Result<()> {
    let response = request.response()?;
    ensure!(response.0 == status, "{request:?}: {response:?}");
    Ok(())
}

#[test]
fn rule_changes_during_a_download_and_reaches_the_cache_and_a_member_that_was_down() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        let old = random_bytes(1, MIB);
        machines.put(1, "old", &old)?;
        machines.put(1, "new", b"new")?;
        start_cache(machines, rule("old"))?;
        machines.await_served(CACHE, "default", &old)?;
        machines.make_leader(2)?;
        machines.kill(3);

        let link = Link {
            delay: Duration::from_millis(1),
            ..Link::default()
        };
        let proxy = Proxy::to(machines.client_address()?, link)?;
        let begun = proxy.at_block(10);
        let mut download = Client::TftpHpa.start(proxy.port(), "default", &machines.scratch().join("got"))?;
        begun.recv_timeout(DEADLINE)?;
        let said = apply(machines, rule("new"))?;
        ensure!(
            said.contains("changes service.names") && said.contains("gets the change when it returns"),
            "{said}"
        );
        let applied = now();
        machines.await_served(CACHE, "default", b"new")?;
        eprintln!("in force on the cache {:?} later", applied.elapsed());
        await_file(machines, &[1, 2], "default", b"new")?;
        download.ends_identical(&old, DEADLINE)?;

        machines.start_configured(3)?;
        machines.make_leader(3)?;
        await_file(machines, &ALL, "default", b"new")?;
        let ignored = "cache 10.0.0.4 needs help: this machine's service.names is ignored";
        await_status(machines, 4, ignored)?;

        let bad = "{\"service\": {\"names\": [\n{\"pattern\": \"a\"},\n{\"pattern\": \"(\"}]}}";
        let bad = machines.write_file(1, "bad.json", bad)?;
        machines.cli_says(&format!("config apply {bad}"), 1, "bad.json, line 3")?;
        let diff = format!("config diff {CONFIG_FILE}");
        let said = machines.at(2).cli_says(&diff, 3, "+ service.names")?;
        ensure!(said.contains("old"), "{said}");
        machines.at(2).cli("config rollback")?;
        await_file(machines, &ALL, "default", &old)?;
        machines.await_served(CACHE, "default", &old)?;
        await_status(machines, 0, "tftp is healthy")?;
        let history = machines.at(3).cli("config history")?;
        ensure!(
            history.contains("next.json") && history.contains("rollback to version 1"),
            "{history}"
        );
        Ok(())
    })
}

#[test]
fn edited_file_is_a_notice_until_most_members_have_the_edit() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        machines.put(1, "new", b"new")?;
        let edit = |machines: &Machines, number, setup| {
            machines.configure(number, &file(setup))?;
            machines.reload(number)
        };
        edit(machines, 2, rule("new"))?;
        await_status(machines, 0, "10.0.0.2: this machine's edit of service.names")?;
        ensure!(machines.cli("config show")?.contains("old"));
        machines.make_leader(3)?;
        edit(machines, 1, rule("new"))?;
        await_file(machines, &ALL, "default", b"new")?;
        // The stale file of a returning machine rolls nothing back.
        machines.start_configured(3)?;
        machines.make_leader(3)?;
        await_status(
            machines,
            0,
            "10.0.0.3: this machine's files have another service.names",
        )?;
        await_file(machines, &ALL, "default", b"new")?;
        edit(machines, 3, Setup::tftp().options(json!({"nmes": []})))?;
        await_status(machines, 4, "the configuration cannot be reloaded")?;
        edit(machines, 3, rule("new"))?;
        await_status(machines, 0, "tftp is healthy")?;
        await_file(machines, &ALL, "default", b"new")?;

        // The virtual IP changes while the members run. Timing needs a restart, and says so.
        let moved = json!({"addresses": ["10.0.0.101/24"], "timing": "edge"});
        machines.configure(1, &file(rule("new").fields(moved)))?;
        let restart = "restart 10.0.0.2 to put timing into force";
        machines.cli_says("config reload", 3, "make the same edit on most members")?;
        machines.cli_says(&format!("config apply --take-over {CONFIG_FILE}"), 0, restart)?;
        eventually("the leader has only the new virtual IP", DEADLINE, || {
            ensure!(machines.holders("10.0.0.101")? == [machines.await_whole()?]);
            ensure!(machines.holders("10.0.0.100")?.is_empty());
            Ok(())
        })?;
        for number in ALL {
            machines.start_configured(number)?;
            machines.await_whole()?;
        }
        await_status(machines, 0, "tftp is healthy")
    })
}

#[test]
fn source_that_is_tied_to_one_machine_is_followed_whoever_leads() -> anyhow::Result<()> {
    let source = json!({"type": "directory", "name": "srv", "directory": "/var/lib/quorate/srv", "member": "10.0.0.1"});
    let setup = Setup::tftp().virtual_ip().options(json!({"sources": [source]}));
    setup.on_idle_machines(|machines| {
        for number in ALL {
            fs::create_dir(machines.disk(number).join("srv"))?;
        }
        machines.start_all(ALL)?;
        machines.await_whole()?;
        await_history(machines, "the members' files")?;
        machines.write_file(2, "srv/menu", "stale")?;
        for leader in [2, 3, 1] {
            machines.make_leader(leader)?;
            let content = format!("edited while {leader} leads");
            machines.write_file(1, "srv/menu", &content)?;
            await_file(machines, &ALL, "menu", content.as_bytes())?;
        }
        machines.kill(1);
        await_file(machines, &[2, 3], "menu", b"edited while 1 leads")
    })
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
        let length = length.context("the connection was closed")?.parse()?;
        self.0.read_exact(&mut vec![0; length])?;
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
fn token_changes_under_load_and_is_stored_encrypted() -> anyhow::Result<()> {
    const KEPT: &str = "kept-0123456789abcdef";
    const OLD: &str = "old-0123456789abcdef";
    const NEW: &str = "new-0123456789abcdef";
    on_three(Setup::kv(), |machines| {
        let allow = |machines: &Machines, token: &str| {
            let tokens = [("kept", KEPT), ("changed", token)]
                .map(|(name, token)| json!({"name": name, "token": token, "access": "write"}));
            machines.write_file(1, "tokens.json", json!({"tokens": tokens}).to_string())?;
            apply(
                machines,
                Setup::kv().options(json!({"tokensFile": "tokens.json"})),
            )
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
        let put = |token| Connection::open()?.put(token);
        ensure!((put(OLD)?, put(NEW)?, kept.put(KEPT)?) == (401, 200, 200));

        machines.at(2).cli("backup /var/lib/quorate/backup")?;
        ensure!(!contains(&machines.disk(2), NEW)? && contains(&machines.disk(1), NEW)?);
        ensure!(!machines.agent(2)?.output().contains(NEW));
        ensure!(!machines.at(2).cli("config show")?.contains(NEW));

        // A group that is restored from the backup has the tokens, although no machine's file names them.
        let backup = fs::read(machines.disk(2).join("backup"))?;
        machines.reset()?;
        for number in ALL {
            machines.configure(number, &file(Setup::kv()))?;
        }
        machines.start_all([1, 3])?;
        let backup = machines.write_file(2, "backup", &backup)?;
        machines.start_restored(2, &[&backup])?;
        machines.await_whole()?;
        eventually("the restored group takes the token", DEADLINE, || {
            ensure!(put(NEW)? == 200);
            Ok(())
        })?;
        ensure!(put(OLD)? == 401);
        Ok(())
    })
}

#[test]
fn message_of_the_day_changes_while_users_chat() -> anyhow::Result<()> {
    let hub = |motd| Setup::adc().options(json!({"motd": motd}));
    on_three(hub("old-news"), |machines| {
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
        apply(machines, hub("fresh-news"))?;
        for number in ALL {
            let mut late = log_in(&format!("late{number}"), machines.address(number), "fresh-news")?;
            late.say(&format!("hello-{number}"))?;
            early.expect("the chat", |line| line.contains(&format!("hello-{number}")))?;
        }
        Ok(())
    })
}
