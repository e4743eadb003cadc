//! What a group on machines stores: its configuration with a secret, etcd's users, boot profiles and a hub's certificate.
//!
//! These have groups of their own, because `local` restores no configuration, and users lock out the other checks.
//! Each group is one machine of [`Machines`], whose whole disk is kept.

mod formats;
mod safeguards;

use std::ffi::OsString;
use std::fs;
use std::net::TcpStream;

use anyhow::{Context, ensure};
use data_encoding::BASE64;
use operator_api::ServiceKind;
use serde_json::{Value, json};

use self::formats::Stored;
pub use self::safeguards::check_protections;
use super::{ARCHIVE_KEY, curl_url};
use crate::adc::tls::{client_config, key_print};
use crate::adc_user::AdcIdentity;
use crate::clock::{DEADLINE, eventually};
use crate::ipxe::Ticket;
use crate::machines::{Machines, RUN};
use crate::namespace::run;
use crate::program::{agent, agent_with_clock};
use crate::{AdcUser, Site, curl};

/// Where a group gets its data from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A data directory that has everything in its log.
    Log,
    /// A data directory that has everything in a snapshot.
    Snapshot,
    /// An encrypted archive.
    Archive,
    /// A backup file. TFTP groups have none.
    Backup,
    /// The encrypted archive of a continuous backup, up to a moment before its last changes.
    Middle,
    /// All of that archive. Its base backup is from before the first write.
    Latest,
}

/// Whether the group of this origin comes from a restore. That is the short way to a snapshot, but it would lose the
/// trash and the sources' records of a TFTP group.
fn is_restored(service: ServiceKind, origin: Origin) -> bool {
    origin != Origin::Log && (service, origin) != (ServiceKind::Tftp, Origin::Snapshot)
}

/// Runs a group on the empty machine 1, and leaves every [`Origin`] of its data on that machine's disk.
pub fn store_machine(machines: &mut Machines, service: ServiceKind) -> anyhow::Result<()> {
    let (disk, agent) = (machines.disk(1), [agent()?.into()]);
    fs::write(disk.join("key"), ARCHIVE_KEY)?;
    fs::write(disk.join("secret"), "the-secret-of-the-groups-in-e2e-stored")?;
    fs::create_dir(disk.join("continuous"))?;
    start(machines, &agent, service, "")?;
    Stored(machines, service).await_archived()?;
    match service {
        ServiceKind::Tftp => store_profiles(machines)?,
        ServiceKind::Kv => store_users()?,
        ServiceKind::Adc => fs::write(disk.join("keyprint"), presented_keyprint()?)?,
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    }
    store_config(machines, service)?;
    Stored(machines, service).store()?;
    let backup = format!("backup --service {service}");
    machines.cli(&format!(
        "{backup} --archive {DISK}/archive --archive-key {DISK}/key"
    ))?;
    if service != ServiceKind::Tftp {
        machines.cli(&format!("{backup} {DISK}/backup"))?;
    }
    machines.kill(1);
    // Under its own name, later groups would write to the archive too.
    fs::rename(disk.join("continuous"), disk.join("segments"))?;
    let (data, in_log) = (machines.data(1), disk.join("in-log"));
    if is_restored(service, Origin::Snapshot) {
        fs::rename(data, in_log)?;
        start_from(machines, &agent, service, Origin::Archive)?;
    } else {
        run("cp", &["-a", &data.to_string_lossy(), &in_log.to_string_lossy()])?;
        start(machines, &agent, service, "")?;
        Stored(machines, service).compact()?;
    }
    machines.kill(1);
    fs::rename(disk.join(service.name()), disk.join("in-snapshot"))?;
    match service {
        ServiceKind::Kv => safeguards::store_protections(machines),
        _ => Ok(()),
    }
}

/// Starts a group from the disk that [`store_machine`] left, and checks for everything. After a restart with today's
/// date, it checks for what never expires.
pub fn check_machine(machines: &mut Machines, service: ServiceKind, origin: Origin) -> anyhow::Result<()> {
    let stored_then = agent_at_time_of_storing(machines)?;
    start_from(machines, &stored_then, service, origin)?;
    let has_formats = machines.disk(1).join("segments").exists();
    if has_formats {
        Stored(machines, service).check(origin)?;
    }
    check(machines, service)?;
    start(machines, &[agent()?.into()], service, "")?;
    check(machines, service).context("after a restart")?;
    if service == ServiceKind::Tftp {
        check_one_time_boot(machines, is_restored(service, origin), has_formats)?;
    }
    Ok(())
}

/// The agent, with its clock ten minutes after the disk was first written. Sessions expire after a day, and the trash
/// after a week.
fn agent_at_time_of_storing(machines: &Machines) -> anyhow::Result<Vec<OsString>> {
    let age = fs::metadata(machines.disk(1).join("key"))?
        .modified()?
        .elapsed()?;
    agent_with_clock(&format!("-{}", age.as_secs().saturating_sub(600)))
}

/// The pending boot starts once. After this agent's restore, it first waits for the administrator.
fn check_one_time_boot(machines: &Machines, waits: bool, has_tickets: bool) -> anyhow::Result<()> {
    let (server, machine) = (format!("{HOST}:80"), "525400000002__");
    let dir = format!("--dir {DISK}/tftp");
    eventually("the assignment is migrated", DEADLINE, || {
        machines.cli(&format!("devices show 525400000002 {dir}"))
    })?;
    if waits {
        ensure!(
            Ticket::select(&server, machine)?.is_none(),
            "a restore has armed the boot"
        );
        machines.cli(&format!("devices resume --all {dir}"))?;
    }
    if waits || has_tickets {
        ensure!(
            Ticket::select(&server, machine)?
                .context("the boot still waits")?
                .confirm(&server)?
        );
    } else {
        selects(machine, "set quorate-once ")?;
        // A machine that has loaded its script before the upgrade reports like this.
        boot_file("booted/mac-525400000002")?;
    }
    boots_its_disk(machine).context("after the one-time boot")
}

fn start_from(
    machines: &mut Machines,
    agent: &[OsString],
    service: ServiceKind,
    origin: Origin,
) -> anyhow::Result<()> {
    let disk = machines.disk(1);
    let open = |name| fs::rename(disk.join(name), disk.join(service.name())).map(|()| String::new());
    let replay = |to: &str| format!("--archive {DISK}/segments --archive-key {DISK}/key --to {to}");
    let options = match origin {
        Origin::Log => open("in-log")?,
        Origin::Snapshot => open("in-snapshot")?,
        Origin::Archive => format!("--archive {DISK}/archive --archive-key {DISK}/key"),
        Origin::Backup => format!("{DISK}/backup"),
        Origin::Middle => replay(&format!("index:{}", fs::read_to_string(disk.join("middle"))?)),
        Origin::Latest => replay("latest"),
    };
    start(machines, agent, service, &options)
}

fn start(
    machines: &mut Machines,
    agent: &[OsString],
    service: ServiceKind,
    options: &str,
) -> anyhow::Result<()> {
    let own = match service {
        ServiceKind::Tftp => json!({"kind": service, "http": {"listen": "0.0.0.0:80"}}),
        _ => json!({"kind": service}),
    };
    start_with(machines, agent, own, options)
}

/// Writes the machine's configuration file, with these options of the service.
fn configure(machines: &Machines, service: Value) -> anyhow::Result<()> {
    let mut own = json!({"seeds": [HOST], "secretFile": format!("{DISK}/secret"), "service": service});
    if machines.disk(1).join("continuous").exists() {
        let archive = json!({"place": format!("{DISK}/continuous"), "keyFile": format!("{DISK}/key")});
        own["continuousBackup"] = json!({"archive": archive, "lossSecondsMax": 1});
    }
    Ok(fs::write(machines.disk(1).join("member.json"), own.to_string())?)
}

fn start_with(
    machines: &mut Machines,
    agent: &[OsString],
    service: Value,
    restore: &str,
) -> anyhow::Result<()> {
    configure(machines, service)?;
    if !restore.is_empty() {
        let own = format!(
            "restore --into {DISK}/{} --config {DISK}/member.json {restore}",
            machines.service()
        );
        crate::process::run(machines.program(1, agent, &Vec::from_iter(own.split(' '))), None)?;
    }
    machines.start_program(1, agent, &RUN)?;
    machines
        .await_whole()
        .map(drop)
        .context(machines.agent(1)?.output())
}

/// The option of a service that names a file with secrets, and that file's content.
fn secret_file(service: ServiceKind) -> (&'static str, String) {
    let tokens = json!({"tokens": [{"name": "reader", "token": PASSWORD, "access": "read"}]});
    let accounts = json!([{"nick": "ann", "password": PASSWORD, "class": "operator"}]);
    match service {
        ServiceKind::Tftp => ("usersFile", format!("phone:{PASSWORD}")),
        ServiceKind::Kv => ("tokensFile", tokens.to_string()),
        ServiceKind::Adc => ("usersFile", accounts.to_string()),
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    }
}

fn store_config(machines: &Machines, service: ServiceKind) -> anyhow::Result<()> {
    let mut options = match service {
        ServiceKind::Tftp => json!({
            "http": {"listen": "0.0.0.0:80"},
            "names": [{"pattern": "^private$", "to": ["quorate-boot/loaders/bios.kpxe"], "users": ["phone"]}],
            "sources": [{"type": "directory", "name": "dropped", "directory": format!("{DISK}/source")}],
        }),
        ServiceKind::Kv => json!({"valueBytesMax": 100}),
        ServiceKind::Adc => json!({"name": "Configured"}),
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    };
    let (option, content) = secret_file(service);
    (options["kind"], options[option]) = (json!(service), json!("secrets"));
    let input = machines.disk(1).join("input");
    fs::create_dir_all(&input)?;
    fs::write(input.join("secrets"), content)?;
    fs::write(input.join("group.json"), json!({"service": options}).to_string())?;
    machines.cli(&format!("config apply {DISK}/input/group.json -m kept-message"))?;
    // From now on, only the group has the secrets.
    Ok(fs::remove_dir_all(input)?)
}

fn check(machines: &Machines, service: ServiceKind) -> anyhow::Result<()> {
    eventually("clients find the stored data", DEADLINE, || match service {
        ServiceKind::Tftp => check_profiles(),
        ServiceKind::Kv => check_users(),
        ServiceKind::Adc => check_hub(machines),
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    })?;
    // Without it, a command would also find the data directories of the other origins.
    let dir = format!("--dir {DISK}/{service}");
    let history = machines.cli(&format!("config history {dir}"))?;
    ensure!(history.contains("kept-message"), "{history}");
    let option = secret_file(service).0;
    let shown = machines.cli(&format!("config show {dir} --file service.{option}"))?;
    ensure!(shown.contains(PASSWORD), "{shown}");
    Ok(())
}

fn store_profiles(machines: &Machines) -> anyhow::Result<()> {
    let input = machines.disk(1).join("input");
    fs::create_dir_all(&input)?;
    for name in ["kernel", "initrd", "undionly.kpxe"] {
        fs::write(input.join(name), name)?;
    }
    fs::create_dir(machines.disk(1).join("source"))?;
    fs::write(machines.disk(1).join("source/sourced"), "sourced")?;
    fs::write(input.join("script"), "#!ipxe\necho rescue\n")?;
    let input = format!("{DISK}/input");
    for profile in [
        format!("linux {input}/kernel {input}/initrd --cmdline quiet --device 52:54:00:00:00:01"),
        format!("rescue --script {input}/script --device default"),
    ] {
        machines.cli(&format!("boot --loaders {input} --profile {profile}"))?;
    }
    machines.cli("profiles assign linux 52:54:00:00:00:02 --once")?;
    machines
        .cli(&format!("profiles assign local serial:A {UUID}"))
        .map(drop)
}

fn boot_file(name: &str) -> anyhow::Result<String> {
    curl_url(&format!("tftp://{HOST}/quorate-boot/{name}"), &[])
}

/// Checks the script that a device gets when it states `MAC_UUID_SERIAL`.
fn selects(identity: &str, expected: &str) -> anyhow::Result<()> {
    let script = boot_file(&format!("select/{identity}"))?;
    ensure!(script.contains(expected), "{identity}: {script}");
    Ok(())
}

fn boots_its_disk(identity: &str) -> anyhow::Result<()> {
    selects(identity, &boot_file("local.ipxe")?)
}

fn check_profiles() -> anyhow::Result<()> {
    selects("525400000001__", "profiles/linux/boot.ipxe")?;
    selects("525400000005__", "profiles/rescue/boot.ipxe")?;
    boots_its_disk("525400000003__41")?;
    boots_its_disk(&format!("525400000004_{UUID}_"))?;
    let script = boot_file("profiles/linux/boot.ipxe")?;
    ensure!(script.contains(" quiet"), "{script}");
    let kernel = script
        .lines()
        .find_map(|line| line.strip_prefix("kernel ")?.split(' ').nth(2));
    ensure!(boot_file(&format!("profiles/linux/{}", kernel.context("no kernel")?))? == "kernel");
    let private = |options: &[&str]| curl("http://127.0.0.1/private").args(options).on(1);
    ensure!(private(&["--user", &format!("phone:{PASSWORD}")]).text()? == "undionly.kpxe");
    ensure!(private(&[]).response()?.0 == 401);
    Ok(())
}

/// Calls etcd's JSON gateway. An empty token sends none, and a refusal is an error.
fn etcd(token: &str, method: &str, request: &Value) -> anyhow::Result<Value> {
    let call = curl(format!("http://{HOST}:2390/v3/{method}")).post(&request.to_string());
    let response = call.args(["-H", &format!("Authorization:{token}")]).json()?;
    ensure!(response["code"].is_null(), "{method}: {response}");
    Ok(response)
}

fn store_users() -> anyhow::Result<()> {
    let prefix =
        json!({"permType": "READWRITE", "key": BASE64.encode(b"app/"), "range_end": BASE64.encode(b"app0")});
    for (method, request) in [
        ("user/add", json!({"name": "root", "password": "of root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("role/add", json!({"name": "writer"})),
        ("role/grant", json!({"name": "writer", "perm": prefix})),
        ("user/add", json!({"name": "app", "password": "replaced"})),
        ("user/changepw", json!({"name": "app", "password": "of app"})),
        ("user/grant", json!({"user": "app", "role": "writer"})),
        ("user/add", json!({"name": "gone", "password": "of gone"})),
        ("user/delete", json!({"name": "gone"})),
        ("enable", json!({})),
    ] {
        etcd("", &format!("auth/{method}"), &request)?;
    }
    Ok(())
}

fn check_users() -> anyhow::Result<()> {
    let log_in = |name, password| {
        etcd(
            "",
            "auth/authenticate",
            &json!({"name": name, "password": password}),
        )
    };
    let put = |login: &Value, key: &[u8], bytes| {
        let request = json!({"key": BASE64.encode(key), "value": BASE64.encode(&vec![0; bytes])});
        etcd(login["token"].as_str().unwrap_or_default(), "kv/put", &request)
    };
    let app = log_in("app", "of app")?;
    put(&app, b"app/key", 1)?;
    put(&log_in("root", "of root")?, b"other", 1)?;
    for (outcome, reason) in [
        (put(&app, b"other", 1), "permission denied"),
        (put(&Value::Null, b"app/key", 1), "user name is empty"),
        (log_in("app", "replaced"), "authentication failed"),
        (log_in("gone", "of gone"), "authentication failed"),
        // This token and this limit are in the group's configuration.
        (
            put(&log_in("reader", PASSWORD)?, b"app/key", 1),
            "permission denied",
        ),
        (put(&app, b"app/key", 101), "too large"),
    ] {
        let is_refused = outcome
            .as_ref()
            .is_err_and(|error| error.to_string().contains(reason));
        ensure!(is_refused, "expected `{reason}`: {outcome:?}");
    }
    Ok(())
}

fn presented_keyprint() -> anyhow::Result<String> {
    eventually("a TLS handshake", DEADLINE, || {
        let mut stream = TcpStream::connect(HUB)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut tls = rustls::ClientConnection::new(client_config(None)?, HOST.try_into()?)?;
        tls.complete_io(&mut stream)?;
        Ok(key_print(&tls.peer_certificates().context("no certificate")?[0]))
    })
}

fn check_hub(machines: &Machines) -> anyhow::Result<()> {
    ensure!(presented_keyprint()? == fs::read_to_string(machines.disk(1).join("keyprint"))?);
    let ann = AdcUser::log_in_at(HUB.parse()?, &AdcIdentity::new("ann").with_password(PASSWORD))?;
    for field in ["IGPA ", " NIConfigured"] {
        ensure!(ann.seen.iter().any(|line| line.contains(field)), "{:?}", ann.seen);
    }
    Ok(())
}

const HOST: &str = "10.0.0.1";
const HUB: &str = "10.0.0.1:1511";
/// Where the machine sees its disk.
const DISK: &str = "/var/lib/quorate";
/// The secret in the group's configuration. It protects nothing.
const PASSWORD: &str = "a-secret-in-the-configuration";
const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
