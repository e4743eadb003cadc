//! A restore opens nothing through outdated files on a member, or outdated rules at an edge cache.

use super::*;

const ARCHIVE: &str = "/var/lib/quorate/archive";

/// Replaces the group with one that the first machine restores from [`ARCHIVE`].
fn restore(machines: &mut Machines, service: &Value) -> anyhow::Result<()> {
    ALL.into_iter().for_each(|number| machines.kill(number));
    fs::remove_dir_all(
        machines
            .disk(1)
            .join(service["kind"].as_str().context("no kind")?),
    )?;
    machines.configure(1, &json!({"seeds": ["10.0.0.1"], "service": service}))?;
    machines.start(1, &["run", "--config", CONFIG_FILE, "--restore-archive", ARCHIVE])
}

#[test]
fn outdated_tokens_file_revives_no_token() {
    let name = "restore::outdated_tokens_file_revives_no_token";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        let service = json!({"kind": "kv", "tokensFile": "/var/lib/quorate/tokens"});
        let write_tokens = |machines: &Machines, numbers: &[usize], names: &[&str]| {
            let token = |name: &&str| json!({"name": name, "token": name.repeat(8), "access": "read"});
            let text = json!({"tokens": Vec::from_iter(names.iter().map(token))}).to_string();
            numbers
                .iter()
                .try_for_each(|number| fs::write(machines.disk(*number).join("tokens"), &text))
        };
        let await_response = |name: &str, status: &str| {
            eventually(&format!("{name} gets {status}"), DEADLINE, || {
                let header = format!("Authorization: Bearer {}", name.repeat(8));
                let response = curl(&["-H", &header, "http://10.0.0.1:2391/v1/kv/a?consistent=false"])?;
                ensure!(response.ends_with(status), "{response}");
                Ok(())
            })
        };
        write_tokens(machines, &ALL, &["ops", "old"])?;
        for number in ALL {
            machines.kill(number);
            machines.configure(number, &file(&service))?;
            machines.start_configured(number)?;
        }
        await_history(machines, "service.tokensFile")?;
        await_response("old", "200")?;
        write_tokens(machines, &ALL, &["ops"])?;
        await_response("old", "401")?;
        machines.run(1, &["backup", "--service", "kv", "--archive", ARCHIVE])?;

        write_tokens(machines, &[1], &["ops", "old"])?;
        restore(machines, &service)?;
        await_response("ops", "200")?;
        await_response("old", "401")?;
        await_status(machines, 4, "would open access that the group has closed")?;

        // A file that is newer than the backup still revokes a token.
        write_tokens(machines, &[1], &["new"])?;
        restore(machines, &service)?;
        await_response("new", "200")?;
        await_response("ops", "401")
    });
}

#[test]
fn cache_gets_a_restored_rule_before_the_restored_file() {
    let name = "restore::cache_gets_a_restored_rule_before_the_restored_file";
    let refusing = |pattern| json!({"kind": "tftp", "names": [{"pattern": pattern, "refuse": true}]});
    on_three(name, &refusing("^key"), |machines| {
        // The files share one blob, so the cache adds them together.
        machines.put(1, "key", b"same")?;
        machines.put(1, "public", b"same")?;
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE])?;
        machines.run(1, &["files", "rm", "key"])?;
        machines.run(1, &["files", "rm", "public"])?;
        apply(machines, &refusing("^other"))?;
        machines.put(1, "later", b"same")?;
        start_cache(
            machines,
            &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}),
        )?;
        eventually("the cache serves", DEADLINE, || {
            machines.serves(CACHE, "later", b"same")
        })?;

        restore(machines, &refusing("^key"))?;
        eventually("the cache has the restored files", DEADLINE, || {
            machines.serves(CACHE, "public", b"same")
        })?;
        let response = curl(&["http://10.0.0.4/key"])?;
        ensure!(response.ends_with("403"), "{response}");
        Ok(())
    });
}

#[test]
fn cache_follows_a_restored_group_that_has_the_same_files() {
    let name = "restore::cache_follows_a_restored_group_that_has_the_same_files";
    let refusing = |pattern| json!({"kind": "tftp", "names": [{"pattern": pattern, "refuse": true}]});
    on_three(name, &refusing("^key"), |machines| {
        machines.put(1, "key", b"key")?;
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE])?;
        apply(machines, &refusing("^other"))?;
        start_cache(
            machines,
            &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}),
        )?;
        eventually("the cache serves", DEADLINE, || {
            machines.serves(CACHE, "key", b"key")
        })?;

        restore(machines, &refusing("^key"))?;
        // The cache's long poll ends by itself after a whole `DEADLINE`.
        eventually("the cache has the restored rule", DEADLINE * 3 / 4, || {
            let response = curl(&["http://10.0.0.4/key"])?;
            ensure!(response.ends_with("403"), "{response}");
            Ok(())
        })
    });
}

#[test]
fn first_seed_commits_only_the_edits_that_most_seeds_have() {
    let name = "restore::first_seed_commits_only_the_edits_that_most_seeds_have";
    // With an access rule, the backup holds the configuration.
    let closed = json!({"kind": "tftp", "names": [{"pattern": "^key", "refuse": true}]});
    on_three(name, &closed, |machines| {
        machines.put(1, "file", b"file")?;
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE])?;
        ALL.into_iter().for_each(|number| machines.kill(number));
        // The first seed reaches the others, but they cannot join yet.
        machines.block(1, "ip saddr 10.0.0.2-10.0.0.3 tcp dport 7401")?;
        for number in ALL {
            fs::remove_dir_all(machines.disk(number).join("tftp"))?;
            let mut service = closed.clone();
            service["ignoreCase"] = json!(true);
            if number == 1 {
                service["uploads"] = json!([{"prefix": "slip/"}]);
            }
            machines.configure(number, &file(&service))?;
            machines.start(
                number,
                &["run", "--config", CONFIG_FILE, "--restore-archive", ARCHIVE],
            )?;
        }
        eventually("the first seed waits for the others", DEADLINE, || {
            let log = machines.agent(1)?.output();
            ensure!(log.contains("make the same edit on most members"), "{log}");
            Ok(())
        })?;
        machines.unblock(1)?;
        await_file(machines, &ALL, "FILE", b"file")?;
        let history = machines.run(1, &["config", "history"])?;
        ensure!(!history.contains("service.uploads"), "{history}");
        await_status(machines, 4, "edit of service.uploads is not in force")
    });
}

#[test]
fn weaker_files_on_most_seeds_open_no_restored_file() {
    let name = "restore::weaker_files_on_most_seeds_open_no_restored_file";
    let refusing = |from| json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}, "names": [{"pattern": "^key", "from": [from], "refuse": true}]});
    let (strict, weak) = (refusing("0.0.0.0/0"), refusing("192.0.2.0/24"));
    on_three(name, &strict, |machines| {
        machines.put(1, "key", b"secret")?;
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE])?;
        for (first, flag) in [(&weak, ""), (&strict, "--restore-without-config")] {
            ALL.into_iter().for_each(|number| machines.kill(number));
            let line = format!("run --config {CONFIG_FILE} --restore-archive {ARCHIVE} {flag}");
            for (number, service) in ALL.into_iter().zip([first, &weak, &weak]) {
                fs::remove_dir_all(machines.disk(number).join("tftp"))?;
                machines.configure(number, &file(service))?;
                machines.start(number, &Vec::from_iter(line.split_whitespace()))?;
            }
            machines.leader(&ALL, 3)?;
            await_status(machines, 4, "would open access that the group has closed")?;
            for number in ALL {
                let response = curl(&[&format!("http://10.0.0.{number}/key")])?;
                ensure!(response.ends_with("403"), "{flag}, machine {number}: {response}");
            }
        }
        Ok(())
    });
}
