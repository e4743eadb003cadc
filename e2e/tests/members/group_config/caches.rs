//! An edge cache keeps its group's access rules, and is a part of its group's verdict.

use super::*;

#[test]
fn rewrite_rule_of_a_cache_opens_no_refused_file() {
    let name = "caches::rewrite_rule_of_a_cache_opens_no_refused_file";
    on_three(
        name,
        &json!({"kind": "tftp", "names": [{"pattern": "^key-", "refuse": true}]}),
        |machines| {
            machines.put(1, "key-a", b"secret")?;
            machines.put(1, "public", b"public")?;
            let names = json!([{"pattern": "^srv/", "to": [""]}]);
            start_cache(
                machines,
                &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}, "names": names}),
            )?;
            eventually("the cache serves", DEADLINE, || {
                machines.serves(CACHE, "srv/public", b"public")
            })?;
            for path in ["key-a", "srv/key-a"] {
                let response = curl(&[&format!("http://10.0.0.4/{path}")])?;
                ensure!(response.ends_with("403"), "{path}: {response}");
            }
            Ok(())
        },
    );
}

#[test]
fn dead_cache_degrades_the_group_across_restarts_until_it_is_forgotten() {
    let name = "caches::dead_cache_degrades_the_group_across_restarts_until_it_is_forgotten";
    on_three(name, &rule("old"), |machines| {
        machines.block(CACHE, "udp dport 69")?;
        start_cache(machines, &rule("old"))?;
        await_status(machines, 4, "the edge cache 10.0.0.4 needs help: its TFTP port")?;
        (1..=CACHE).for_each(|number| machines.kill(number));
        ALL.into_iter()
            .try_for_each(|number| machines.start_configured(number))?;
        machines.leader(&ALL, 3)?;
        await_status(machines, 4, "the edge cache 10.0.0.4 does not report")?;
        ensure!(machines.outcome(2, &["members", "forget-cache", "typo"])?.0 == 1);
        machines.run(2, &["members", "forget-cache", "10.0.0.4"])?;
        await_status(machines, 0, "tftp is healthy")
    });
}
