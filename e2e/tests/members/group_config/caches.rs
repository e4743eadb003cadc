//! An edge cache keeps its group's access rules, and is a part of its group's verdict.

use super::*;

#[test]
fn rewrite_rule_of_a_cache_opens_no_refused_file() {
    let name = "caches::rewrite_rule_of_a_cache_opens_no_refused_file";
    on_three(
        name,
        &json!({"kind": "tftp", "names": [{"pattern": "^keys/", "refuse": true}]}),
        |machines| {
            machines.put(1, "keys/a", b"secret")?;
            machines.put(1, "public", b"public")?;
            let names = json!([{"pattern": "^srv/", "to": [""]}]);
            start_cache(
                machines,
                &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}, "names": names}),
            )?;
            eventually("the cache serves", DEADLINE, || {
                machines.serves(CACHE, "srv/public", b"public")
            })?;
            for path in ["keys/a", "srv/keys/a"] {
                let response = curl(&[&format!("http://10.0.0.4/{path}")])?;
                ensure!(response.ends_with("403"), "{path}: {response}");
            }
            Ok(())
        },
    );
}
