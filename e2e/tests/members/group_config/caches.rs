//! An edge cache keeps its group's access rules, and is a part of its group's verdict.

use super::*;

#[test]
fn rewrite_rule_of_a_cache_opens_no_refused_file() -> anyhow::Result<()> {
    on_three(refusing("^key-"), |machines| {
        machines.put(1, "key-a", b"secret")?;
        machines.put(1, "public", b"public")?;
        let names = json!([{"pattern": "^srv/", "to": [""]}]);
        start_cache(machines, with_http().options(json!({"names": names})))?;
        machines.await_served(CACHE, "srv/public", b"public")?;
        responds(curl("http://10.0.0.4/key-a"), 403)?;
        responds(curl("http://10.0.0.4/srv/key-a"), 403)
    })
}

#[test]
fn cache_without_rules_follows_the_rewrites_in_the_members_files() -> anyhow::Result<()> {
    on_three(rule("menu"), |machines| {
        machines.put(1, "menu", b"menu")?;
        start_cache(machines, Setup::tftp())?;
        machines.await_served(CACHE, "default", b"menu")
    })
}

#[test]
fn cache_whose_connections_die_unnoticed_gets_new_rules() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        machines.put(1, "old", b"old")?;
        machines.put(1, "new", b"new")?;
        start_cache(machines, Setup::tftp())?;
        machines.await_served(CACHE, "default", b"old")?;
        machines.block_open_connections(CACHE, machines.service().local_peer_port())?;
        apply(machines, rule("new"))?;
        machines.await_served(CACHE, "default", b"new")
    })
}

#[test]
fn dead_cache_degrades_the_group_across_restarts_until_it_is_forgotten() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        machines.block(CACHE, "udp dport 69")?;
        start_cache(machines, rule("old"))?;
        await_status(machines, 4, "the edge cache 10.0.0.4 needs help: its TFTP port")?;
        machines.kill_all(1..=CACHE);
        machines.start_all(ALL)?;
        machines.await_whole()?;
        await_status(machines, 4, "the edge cache 10.0.0.4 does not report")?;
        machines
            .at(2)
            .cli_says("members forget-cache typo", 0, "there is no edge cache typo")?;
        machines
            .at(2)
            .cli_says("members forget-cache 10.0.0.4 --check", 3, "edge cache 10.0.0.4")?;
        machines.at(2).cli("members forget-cache 10.0.0.4")?;
        await_status(machines, 0, "tftp is healthy")
    })
}

#[test]
fn cache_refuses_what_its_own_rules_or_the_groups_refuse() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        for name in ["office", "phone", "public"] {
            machines.put(1, name, name.as_bytes())?;
        }
        let users = machines.write_file(CACHE, "users", "ann:a\nbob:b\n")?;
        start_cache(
            machines,
            with_http()
                .options(json!({"usersFile": users, "names": [{"pattern": "^office", "refuse": true}]})),
        )?;
        machines.await_served(CACHE, "phone", b"phone")?;
        machines.write_file(1, "users", "ann:a\n")?;
        apply(
            machines,
            with_http()
                .options(json!({"usersFile": users, "names": [{"pattern": "^phone", "users": ["*"]}]})),
        )?;
        let get = |login: &str, name: &str| curl(format!("http://{login}@10.0.0.4/{name}"));
        eventually("the cache refuses the revoked user", DEADLINE, || {
            responds(get("bob:b", "phone"), 403)
        })?;
        responds(get("ann:a", "phone"), 200)?;
        responds(get("bob:b", "public"), 200)?;
        // The group's rule takes the group's passwords, which the cache's own file need not have.
        machines.write_file(CACHE, "users", "cyd:c\n")?;
        eventually("the cache has other users", DEADLINE, || {
            responds(get("bob:b", "phone"), 401)
        })?;
        responds(get("ann:a", "phone"), 200)?;

        machines.edit(CACHE, |file| file["service"]["names"] = json!([]))?;
        machines.reload(CACHE)?;
        await_status(machines, 4, "service.names is missing or empty")?;
        responds(get("ann:a", "office"), 403)
    })
}

#[test]
fn cache_keeps_the_rules_of_an_emptied_map_file() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        for name in ["office", "public"] {
            machines.put(1, name, name.as_bytes())?;
        }
        let map = machines.write_file(CACHE, "map", "a office\n")?;
        start_cache(machines, with_http().options(json!({"mapFile": map})))?;
        machines.await_served(CACHE, "public", b"public")?;
        machines.write_file(CACHE, "map", "")?;
        await_status(machines, 4, "it has been emptied")?;
        // A change of the group makes the cache read its files again.
        apply(machines, with_http().options(json!({"filesMax": 99})))?;
        await_status(machines, 4, "service.mapFile has lost a part")?;
        ensure!(curl("http://10.0.0.4/office").response()?.0 != 200);
        Ok(())
    })
}

/// Runs a test after the group has replaced `old` and removed `key` in one change, whose large file a cache still fetches.
fn during_a_slow_change(test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let refusing = json!({"names": [{"pattern": "^key", "from": ["10.9.0.0/16"], "refuse": true}]});
    on_three(with_http().options(refusing), |machines| {
        machines.put(1, "key", b"key")?;
        machines.put(1, "old", b"old")?;
        let start =
            |machines: &mut Machines| start_cache(machines, with_http().fields(json!({"rate": "16Ki"})));
        start(machines)?;
        machines.await_served(CACHE, "key", b"key")?;
        machines.await_served(CACHE, "old", b"old")?;
        machines.kill(CACHE);
        machines.put(1, "large", &random_bytes(1, 8 * MIB))?;
        machines.put(1, "old", b"new")?;
        machines.put(1, "small", b"small")?;
        machines.cli("files rm key")?;
        start(machines)?;
        machines.await_served(CACHE, "small", b"small")?;
        machines.await_served(CACHE, "old", b"old")?;
        test(machines)
    })
}

#[test]
fn cache_keeps_no_removed_file_under_new_rules() -> anyhow::Result<()> {
    during_a_slow_change(|machines| {
        apply(machines, with_http().options(json!({"names": []})))?;
        eventually("the file is gone", DEADLINE, || {
            responds(curl("http://10.0.0.4/key"), 404)
        })
    })
}

#[test]
fn cache_keeps_no_outdated_file_for_an_installation() -> anyhow::Result<()> {
    during_a_slow_change(|machines| {
        let kernel = machines.write_file(1, "linux", "kernel")?;
        machines.cli(&format!("boot {kernel} --device 52:54:00:00:00:01 --once"))?;
        machines.await_served(CACHE, "old", b"new")
    })
}

#[test]
fn cache_without_room_for_an_assigned_profile_degrades_its_group() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        start_cache(machines, with_http().fields(json!({"budget": "1Mi"})))?;
        let kernel = machines.write_file(1, "linux", random_bytes(1, 2 * MIB))?;
        machines.cli(&format!(
            "boot {kernel} --profile live --device 52:54:00:00:00:01"
        ))?;
        await_status(machines, 4, "the profile `live` does not fit")
    })
}
