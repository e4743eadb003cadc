//! A restore opens nothing through outdated files on a member, or outdated rules at an edge cache.

use super::*;

pub(super) fn back_up(machines: &Machines) -> anyhow::Result<String> {
    machines.cli(&format!(
        "backup --service {} --archive {ARCHIVE}",
        machines.service()
    ))
}

/// Replaces the group with one that the first machine restores from [`ARCHIVE`].
pub(super) fn restore(machines: &mut Machines, setup: Setup) -> anyhow::Result<()> {
    machines.kill_all(ALL);
    machines.configure(1, &setup.members(1).file(1))?;
    machines.start_restored(1, &["--archive", ARCHIVE])
}

#[test]
fn outdated_tokens_file_revives_no_token() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        let store = || Setup::kv().options(json!({"tokensFile": "/var/lib/quorate/tokens"}));
        write_tokens(machines, &ALL, &["ops", "old"])?;
        for number in ALL {
            machines.configure(number, &file(store()))?;
            machines.start_configured(number)?;
        }
        await_history(machines, "service.tokensFile")?;
        await_token("old", 200)?;
        write_tokens(machines, &ALL, &["ops"])?;
        await_token("old", 401)?;
        back_up(machines)?;

        write_tokens(machines, &[1], &["ops", "old"])?;
        restore(machines, store())?;
        await_token("ops", 200)?;
        await_token("old", 401)?;
        await_status(machines, 4, "would open access that the group has closed")?;

        // A file that is newer than the backup still revokes a token.
        write_tokens(machines, &[1], &["new"])?;
        restore(machines, store())?;
        await_token("new", 200)?;
        await_token("ops", 401)
    })
}

#[test]
fn cache_gets_a_restored_rule_before_the_restored_file() -> anyhow::Result<()> {
    on_three(refusing("^key"), |machines| {
        // The files share one blob, so the cache adds them together.
        machines.put(1, "key", b"same")?;
        machines.put(1, "public", b"same")?;
        back_up(machines)?;
        machines.cli("files rm key")?;
        machines.cli("files rm public")?;
        apply(machines, refusing("^other"))?;
        machines.put(1, "later", b"same")?;
        start_cache(machines, with_http())?;
        machines.await_served(CACHE, "later", b"same")?;

        restore(machines, refusing("^key"))?;
        machines.await_served(CACHE, "public", b"same")?;
        responds(curl("http://10.0.0.4/key"), 403)
    })
}

#[test]
fn cache_follows_a_restored_group_that_has_the_same_files() -> anyhow::Result<()> {
    on_three(refusing("^key"), |machines| {
        machines.put(1, "key", b"key")?;
        back_up(machines)?;
        apply(machines, refusing("^other"))?;
        start_cache(machines, with_http())?;
        machines.await_served(CACHE, "key", b"key")?;

        restore(machines, refusing("^key"))?;
        // The cache's long poll ends by itself after a whole `DEADLINE`.
        eventually("the cache has the restored rule", DEADLINE * 3 / 4, || {
            responds(curl("http://10.0.0.4/key"), 403)
        })
    })
}

#[test]
fn restored_group_commits_only_the_edits_that_most_seeds_have() -> anyhow::Result<()> {
    // With an access rule, the backup holds the configuration.
    on_three(refusing("^key"), |machines| {
        machines.put(1, "file", b"file")?;
        back_up(machines)?;
        machines.kill_all(ALL);
        for number in ALL {
            fs::remove_dir_all(machines.data(number))?;
            machines.edit(number, |file| {
                file["service"]["ignoreCase"] = json!(true);
                if number == 1 {
                    file["service"]["uploads"] = json!([{"prefix": "slip/"}]);
                }
            })?;
        }
        machines.start_restored(1, &["--archive", ARCHIVE])?;
        machines.start_all(2..=3)?;
        await_file(machines, &ALL, "FILE", b"file")?;
        let history = machines.cli("config history")?;
        ensure!(!history.contains("service.uploads"), "{history}");
        await_status(machines, 0, "edit of service.uploads is not in force")
    })
}

#[test]
fn weaker_files_on_most_seeds_open_no_restored_file() -> anyhow::Result<()> {
    let refusing =
        |from| with_http().options(json!({"names": [{"pattern": "^key", "from": [from], "refuse": true}]}));
    let (strict, weak) = ("0.0.0.0/0", "192.0.2.0/24");
    on_three(refusing(strict), |machines| {
        machines.put(1, "key", b"secret")?;
        back_up(machines)?;
        for (first, flag) in [(weak, ""), (strict, "--restore-without-config")] {
            machines.kill_all(ALL);
            let line = format!("--archive {ARCHIVE} {flag}");
            for (number, from) in ALL.into_iter().zip([first, weak, weak]) {
                fs::remove_dir_all(machines.data(number))?;
                machines.configure(number, &file(refusing(from)))?;
            }
            machines.start_restored(1, &Vec::from_iter(line.split_whitespace()))?;
            machines.start_all(2..=3)?;
            machines.await_whole()?;
            await_status(machines, 4, "only if their former rules allow it")?;
            for number in ALL {
                responds(curl(format!("http://10.0.0.{number}/key")), 403).context(flag)?;
            }
        }
        Ok(())
    })
}

#[test]
fn old_member_without_a_leader_does_not_take_the_archive_back() -> anyhow::Result<()> {
    on_three(Setup::tftp(), |machines| {
        let old = machines.disk(1).join("old");
        back_up(machines)?;
        machines.kill_all(ALL);
        fs::rename(machines.data(1), &old)?;
        fs::create_dir(machines.data(1))?;
        restore(machines, Setup::tftp())?;
        eventually("the restored group has a leader", DEADLINE, || {
            machines.leader(&[1], 1).map(drop)
        })?;
        back_up(machines)?;

        machines.kill(1);
        fs::remove_dir_all(machines.data(1))?;
        fs::rename(&old, machines.data(1))?;
        machines.configure(1, &file(Setup::tftp()))?;
        machines.start_configured(1)?;
        let line = format!("backup --service tftp --archive {ARCHIVE}");
        machines.await_cli(&line, 1, "a later group").map(drop)
    })
}

#[test]
fn backup_after_a_revert_of_the_disk_is_the_newest() -> anyhow::Result<()> {
    Setup::tftp().members(1).spares(2).on_machines(|machines| {
        let old = machines.disk(1).join("old");
        machines.kill(1);
        let mut copy = std::process::Command::new("cp");
        ensure!(copy.arg("-a").arg(machines.data(1)).arg(&old).status()?.success());
        machines.start_configured(1)?;
        machines.await_whole()?;
        for number in 0..10 {
            machines.put(1, "menu", format!("abandoned {number}").as_bytes())?;
        }
        back_up(machines)?;

        machines.kill(1);
        fs::remove_dir_all(machines.data(1))?;
        fs::rename(&old, machines.data(1))?;
        machines.start_configured(1)?;
        machines.await_whole()?;
        machines.put(1, "menu", b"current")?;
        back_up(machines)?;
        restore(machines, Setup::tftp())?;
        machines.await_served(1, "menu", b"current")
    })
}
