//! The agent starts with the configuration files of earlier releases, in each of their forms.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::machines::Machines;
use e2e::namespace::isolate;
use e2e::process::Process;
use e2e::stored::{folder, releases_with_machines};
use e2e::{Admin, Setup, Site as _};
use operator_api::ServiceKind;
use serde_json::Value;

/// Runs a test on three machines, whose disks have one release's files for each service in turn.
fn with_files(run: fn(&mut Machines, ServiceKind) -> anyhow::Result<()>) -> anyhow::Result<()> {
    isolate(|| {
        let place = tempfile::tempdir()?;
        let mut machines = Machines::connect(3, place.path())?;
        let identity = rcgen::generate_simple_self_signed(["peer.quorate".to_owned()])?;
        for release in releases_with_machines() {
            for service in ServiceKind::ALL {
                machines = machines.running(service);
                machines.reset()?;
                for disk in [1, 2, 3].map(|number| machines.disk(number)) {
                    for file in fs::read_dir(folder(release).join("config").join(service.name()))? {
                        let file = file?;
                        fs::copy(file.path(), disk.join(file.file_name()))?;
                    }
                    fs::write(disk.join("ca.crt"), identity.cert.pem())?;
                    fs::write(disk.join("key.pem"), identity.signing_key.serialize_pem())?;
                    fs::write(disk.join("token"), TOKEN)?;
                    fs::create_dir(disk.join("empty"))?;
                }
                run(&mut machines, service).with_context(|| format!("{service} of {release}"))?;
            }
        }
        Ok(())
    })
}

/// Starts the agent with a file, and waits until its admin port responds.
fn start(machines: &Machines, number: usize, file: &str) -> anyhow::Result<Process> {
    let mut command = machines.command(number, &["run", "--config", &format!("/var/lib/quorate/{file}")])?;
    command.envs(POD);
    let agent = Process::start(file, command, machines.disk(number).join("output"))?;
    let started = eventually("the agent responds", DEADLINE, || match agent.is_alive() {
        true => machines.status(number).map(|_| true),
        false => Ok(false),
    });
    ensure!(matches!(started, Ok(true)), "{file}: {}", agent.output());
    Ok(agent)
}

fn await_ready(machines: &Machines, number: usize) -> anyhow::Result<()> {
    eventually(&format!("machine {number} is ready"), DEADLINE, || {
        let detail = machines.status(number)?.detail.context("no detail")?;
        ensure!(detail.ready, "{detail:?}");
        Ok(())
    })
}

fn read(file: &Path) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

/// The changelog's step for an edge cache without `tls`, whose store requires certificates.
fn protect_cache_like_members(disk: &Path) -> anyhow::Result<()> {
    let (member, path) = (read(&disk.join("seeds.json"))?, disk.join("seeds-cache.json"));
    let mut cache = read(&path)?;
    if !member["service"]["clientCaFile"].is_null() {
        cache["service"]["tls"] = member["service"]["tls"].clone();
    }
    Ok(fs::write(path, cache.to_string())?)
}

/// The upgrade step of the changelog for a file of `config apply`, in which these options had no place.
fn name_client_cas(disk: &Path) -> anyhow::Result<()> {
    let (member, path) = (read(&disk.join("seeds.json"))?, disk.join("group.json"));
    let mut group = read(&path)?;
    for option in ["clientCaFile", "clientCrlFile"] {
        if !member["service"][option].is_null() {
            group["service"][option] = "@stored".into();
        }
    }
    Ok(fs::write(path, group.to_string())?)
}

#[test]
fn files_with_seeds_start_a_group_with_the_same_options() -> anyhow::Result<()> {
    with_files(|machines, service| {
        let _member = start(machines, 1, "seeds.json")?;
        machines.leader(&[1], 1)?;
        // `group.json` is what the release's own `config show` printed at this point.
        name_client_cas(&machines.disk(1))?;
        for file in ["/var/lib/quorate/seeds.json", "/var/lib/quorate/group.json"] {
            machines.cli(&format!("config apply {file}"))?;
            let shown: Value = serde_json::from_str(&machines.cli("config show")?)?;
            ensure!(
                shown == read(&machines.disk(1).join("group.json"))?,
                "{file}: {shown:#}"
            );
        }
        if service != ServiceKind::Adc {
            protect_cache_like_members(&machines.disk(2))?;
            let _cache = start(machines, 2, "seeds-cache.json")?;
            await_ready(machines, 2)?;
        }
        let _witness = start(machines, 3, "seeds-witness.json")?;
        await_ready(machines, 3)
    })
}

#[test]
fn complete_files_start_members_caches_and_pods() -> anyhow::Result<()> {
    with_files(|machines, service| {
        let _member = start(machines, 1, "member.json")?;
        let admin = machines.status(1)?.admin_address;
        let group = r#"{"groupId": "00112233-4455-4677-8899-aabbccddeeff"}"#;
        let reply = Admin::new()?.change(&admin, "/v1/membership/initialize", TOKEN, group)?;
        machines.leader(&[1], 1).context(reply.body)?;
        if service != ServiceKind::Adc {
            let _cache = start(machines, 2, "cache.json")?;
            await_ready(machines, 2)?;
        }
        let _pod = start(machines, 3, "pod.json")?;
        ensure!(machines.status(3)?.name == "old-0");
        Ok(())
    })
}

#[test]
fn option_files_start_local_groups() -> anyhow::Result<()> {
    with_files(|machines, service| {
        let options = read(&machines.disk(1).join("local.json"))?;
        Setup::of(service).members(1).options(options).local().map(drop)
    })
}

/// The files use this as the admin token, the shared secret and every key.
const TOKEN: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The variables that Kubernetes gives a member's pod.
const POD: [(&str, &str); 6] = [
    ("POD_NAME", "old-0"),
    ("POD_NAMESPACE", "racks"),
    ("POD_UID", "11111111-1111-4111-8111-111111111111"),
    ("POD_IP", "10.0.0.3"),
    ("POD_IPS", "10.0.0.3"),
    ("NODE_NAME", "node"),
];
