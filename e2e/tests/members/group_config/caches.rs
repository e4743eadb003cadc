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
fn dead_cache_degrades_the_group_across_restarts_until_it_is_forgotten() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        machines.block(CACHE, "udp dport 69")?;
        start_cache(machines, rule("old"))?;
        await_status(machines, 4, "the edge cache 10.0.0.4 needs help: its TFTP port")?;
        machines.kill_all(1..=CACHE);
        machines.start_all(ALL)?;
        machines.await_whole()?;
        await_status(machines, 4, "the edge cache 10.0.0.4 does not report")?;
        ensure!(machines.at(2).cli_outcome("members forget-cache typo")?.0 == 1);
        machines.at(2).cli("members forget-cache 10.0.0.4")?;
        await_status(machines, 0, "tftp is healthy")
    })
}
