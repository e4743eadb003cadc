//! The group's secret rotates while clients are served, and a wrong one changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::{AdcUser, Setup, Site, curl, eventually};
use operator_api::ServiceKind;
use serde_json::{Value, json};

const ALL: [usize; 3] = [1, 2, 3];
const SECRET_FLAG: &str = "--secret-file=/var/lib/quorate/secret";

/// Runs a test on machines that each have their own copy of the secret `old`.
fn with_own_secrets(
    setup: Setup,
    test: impl FnOnce(&mut Machines) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    setup
        .fields(json!({"timing": "edge"}))
        .on_idle_machines(|machines| {
            (1..=machines.size()).try_for_each(|number| start(machines, number, "old", &[]))?;
            machines.await_whole()?;
            test(machines)
        })
}

fn give(machines: &Machines, number: usize, secret: &str) -> anyhow::Result<()> {
    machines.write_file(number, "secret", secret.repeat(16)).map(drop)
}

/// Starts or restarts a machine's agent with this secret.
fn start(machines: &mut Machines, number: usize, secret: &str, flags: &[&str]) -> anyhow::Result<()> {
    machines.kill(number);
    give(machines, number, secret)?;
    machines.start_with(number, &[&[SECRET_FLAG], flags].concat())
}

/// Restores the first machine as one that has only flags would, and starts it with this secret.
fn restore(machines: &mut Machines, secret: &str, words: &str) -> anyhow::Result<()> {
    give(machines, 1, secret)?;
    machines.cli(&format!(
        "restore --into /var/lib/quorate/{} {SECRET_FLAG} {words}",
        machines.service()
    ))?;
    start(machines, 1, secret, &[])
}

fn apply(machines: &Machines, mut service: Value) -> anyhow::Result<String> {
    service["kind"] = json!(machines.service());
    if machines.service() == ServiceKind::Kv {
        service["access"] = json!("open");
    }
    machines.cli_with_file(
        "config apply --take-over",
        &json!({"timing": "edge", "service": service}),
    )
}

fn keys(machines: &Machines, number: usize) -> anyhow::Result<BTreeMap<String, String>> {
    let mut keys = BTreeMap::new();
    for file in fs::read_dir(machines.data(number).join("keys"))? {
        let file = file?;
        let name = file.file_name().display().to_string();
        keys.insert(name, fs::read_to_string(file.path())?);
    }
    Ok(keys)
}

/// Gives these machines the new secret. Calls `client` until they refuse the old token, and fails if it ever does.
fn rotate(
    machines: &Machines,
    numbers: &[usize],
    mut client: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let token = keys(machines, numbers[0])?.remove("token").context("no token")?;
    for &number in numbers {
        give(machines, number, "new")?;
    }
    eventually("the old token is refused", 2 * DEADLINE, || {
        if let Err(error) = client() {
            return Ok(Err(error));
        }
        for &number in numbers {
            let url = format!("https://{}/v1/keys", machines.admin_address(number)?);
            let response = curl(url).args(["--insecure"]).token(&token).text()?;
            ensure!(response.contains("not this group's token"), "{response}");
        }
        Ok(client())
    })?
}

/// Waits until the status has `part`, even while the group is down.
fn await_status(machines: &Machines, part: &str) -> anyhow::Result<String> {
    eventually(&format!("the status says `{part}`"), DEADLINE, || {
        let (_, status) = machines.cli_outcome("status")?;
        ensure!(status.contains(part), "{status}");
        Ok(status)
    })
}

fn register(machines: &Machines, nick: &str) -> anyhow::Result<()> {
    machines.client_of(1)?.write(nick, "hush")
}

fn keyprint(machines: &Machines) -> anyhow::Result<String> {
    let status = await_status(machines, "SHA256/")?;
    let found = status.split_whitespace().find(|word| word.starts_with("SHA256/"));
    Ok(found.context("no keyprint")?.to_owned())
}

/// Logs in at a machine's own port, and expects the message of the day from the group's configuration.
fn log_in(number: usize, nick: &str) -> anyhow::Result<AdcUser> {
    let port =
        ServiceKind::Adc.client_port() + ServiceKind::Adc.local_member_port_offset().context("no port")?;
    let hub = format!("{}:{port}", address(number)).parse()?;
    let who = AdcIdentity::new(nick).with_password("hush");
    let mut user = eventually("the login", DEADLINE, || AdcUser::log_in_at(hub, &who))?;
    user.expect("the message of the day", |line| line.contains("configured"))?;
    Ok(user)
}

#[test]
fn hub_keeps_its_users_passwords_keyprint_and_backups() -> anyhow::Result<()> {
    with_own_secrets(Setup::adc(), |machines| {
        // The users chat at every poll, which on a fast machine exceeds the default rate limit.
        let unlimited = json!({"chat": {"burst": 1, "intervalMilliseconds": 0}});
        apply(machines, json!({"motd": "configured", "floodLimits": unlimited}))?;
        let mut users = Vec::new();
        for (number, nick) in [(1, "ann"), (2, "bob"), (3, "cat")] {
            register(machines, nick)?;
            users.push(log_in(number, nick)?);
        }
        let (first_keyprint, mut count) = (keyprint(machines)?, 0);
        let mut chat = || {
            count += 1;
            users[count % 3].say(&format!("line{count}"))?;
            let is_it = |line: &str| line.contains(&format!(" line{count}"));
            users
                .iter_mut()
                .try_for_each(|user| user.expect("the chat", is_it).map(drop))
        };
        machines.cli("backup --service adc /var/lib/quorate/old")?;
        rotate(machines, &ALL, &mut chat)?;
        // A change of any account makes the hub compare the passwords of its connected users.
        register(machines, "dan")?;
        log_in(2, "dan")?;
        await_status(machines, "adc is healthy")?;
        (0..60).try_for_each(|_| chat())?;
        ensure!(keyprint(machines)? == first_keyprint);
        machines.cli("backup --service adc /var/lib/quorate/new")?;

        machines.kill_all(ALL);
        machines.edit(1, |file| file["seeds"] = json!([address(1)]))?;
        let check = |backup| format!("restore /var/lib/quorate/{backup} --check {SECRET_FLAG}");
        for (secret, other) in [("old", "new"), ("new", "old")] {
            machines.kill(1);
            give(machines, 1, secret)?;
            machines.cli(&check(secret))?;
            machines.cli_refuses(&check(other), "another secret")?;
            fs::rename(
                machines.data(1),
                machines.disk(1).join(format!("before-{secret}")),
            )?;
            let backup = format!("/var/lib/quorate/{secret}");
            restore(machines, secret, &backup)?;
            ensure!(keyprint(machines)? == first_keyprint);
            log_in(1, "ann")?;
        }
        Ok(())
    })
}

#[test]
fn store_takes_writes_throughout_and_locks_out_machines_until_they_get_the_new_secret() -> anyhow::Result<()>
{
    with_own_secrets(Setup::kv().spares(2), |machines| {
        let clients = (1..=5).map(|number| Ok(machines.client_of(number)?.within(Duration::from_secs(20))));
        let clients = clients.collect::<anyhow::Result<Vec<_>>>()?;
        let set = |number: usize, key: &str| clients[number - 1].write(key, "stored");
        let has = |number: usize, key: &str| {
            let client = clients[number - 1].clone().without_quorum();
            client.has(key, "stored").unwrap_or(false)
        };
        let gets = |number, key: &str| {
            eventually(&format!("{number} has {key}"), DEADLINE, || {
                has(number, key).then_some(()).context("not yet")
            })
        };
        apply(machines, json!({}))?;
        set(1, "before")?;
        for cache in [4, 5] {
            start(machines, cache, "old", &["--role", "cache"])?;
            gets(cache, "before")?;
        }
        machines.kill(3);
        machines.leader(&[1, 2], 3)?;
        let mut count = 0;
        rotate(machines, &[1, 2, 4], || {
            count += 1;
            set(1 + count % 2, &format!("key{count}"))
        })?;

        let lacks_secret = "until it has the group's secret";
        eventually("the cache with the old secret raises an alarm", DEADLINE, || {
            machines.at(5).cli_refuses("status --check", lacks_secret)
        })?;
        start(machines, 3, "old", &[])?;
        eventually("the cache with the old secret loses its link", DEADLINE, || {
            let read = curl("http://10.0.0.5:2391/v1/kv/before").args(["-f", "-m", "20"]);
            ensure!(read.text().is_err());
            Ok(())
        })?;
        set(1, "after")?;
        gets(4, "after")?;
        ensure!(!has(3, "after") && !has(5, "after"));
        rotate(machines, &[3, 5], || Ok(()))?;
        for number in [3, 5] {
            gets(number, "after")?;
            ensure!((1..=count).all(|key| has(number, &format!("key{key}"))));
        }
        eventually("the cache clears its alarm", DEADLINE, || {
            let (_, status) = machines.at(5).cli_outcome("status")?;
            ensure!(!status.contains(lacks_secret), "{status}");
            Ok(())
        })
    })
}

#[test]
fn start_with_a_wrong_secret_changes_no_key_until_it_is_accepted() -> anyhow::Result<()> {
    with_own_secrets(Setup::adc().members(1), |machines| {
        apply(machines, json!({"motd": "configured"}))?;
        register(machines, "ann")?;
        let (first_keys, first_keyprint) = (keys(machines, 1)?, keyprint(machines)?);
        for secret in ["wrong", "new"] {
            start(machines, 1, secret, &[])?;
            await_status(machines, "accept-secret")?;
            log_in(1, "ann")?;
            ensure!(keys(machines, 1)? == first_keys);
        }
        machines.cli("accept-secret")?;
        await_status(machines, "adc is healthy")?;
        ensure!(keys(machines, 1)?["token"] != first_keys["token"]);

        // The new secret alone must unwrap everything.
        machines.kill(1);
        fs::rename(machines.data(1).join("keys"), machines.disk(1).join("former"))?;
        start(machines, 1, "new", &[])?;
        log_in(1, "ann")?;
        ensure!(keyprint(machines)? == first_keyprint);

        // With the secret and the keys lost, the verdict names the lost password until it is set again.
        machines.kill(1);
        fs::remove_dir_all(machines.data(1).join("keys"))?;
        start(machines, 1, "third", &[])?;
        await_status(machines, "does not unwrap")?;
        eventually("new data keys", DEADLINE, || machines.cli("accept-secret"))?;
        await_status(machines, "1 accounts cannot be decrypted")?;
        register(machines, "ann")?;
        eventually("the alarm ends", DEADLINE, || {
            let status = await_status(machines, "leads")?;
            ensure!(!status.contains("accounts cannot be decrypted"));
            Ok(())
        })
    })
}

#[test]
fn newest_secret_restores_an_archived_backup_from_before_a_rotation() -> anyhow::Result<()> {
    const ARCHIVE: &str = "--archive=/var/lib/quorate/archive";
    with_own_secrets(Setup::kv(), |machines| {
        for secret in ["old", "new"] {
            machines.cli(&format!("kv set secret {secret} --blocking"))?;
            machines.cli(&format!("backup --service kv {ARCHIVE} --name {secret}"))?;
            if secret == "old" {
                rotate(machines, &ALL, || Ok(()))?;
                machines.await_whole()?;
            }
        }
        machines.kill_all(ALL);
        fs::remove_dir_all(machines.data(1))?;
        machines.configure(1, &Setup::kv().members(1).file(1))?;
        restore(machines, "new", &format!("{ARCHIVE} --backup=old"))?;
        machines.await_cli("kv get secret", 0, "old").map(drop)
    })
}
