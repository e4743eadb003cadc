//! The store refuses what its rules forbid on every way in, and its health checks say what clients see.

use super::*;

/// Calls etcd's JSON gateway on the first machine.
fn gateway(token: &str, path: &str, body: &Value) -> anyhow::Result<String> {
    curl(&[
        "-H",
        &format!("Authorization: {token}"),
        "-d",
        &body.to_string(),
        &format!("http://10.0.0.1:2391/v3/{path}"),
    ])
}

fn log_in(name: &str) -> anyhow::Result<String> {
    let response = gateway("", "auth/authenticate", &json!({"name": name, "password": "pw"}))?;
    let token = response
        .split_once(r#""token":""#)
        .and_then(|(_, rest)| rest.split('"').next());
    token.map(str::to_owned).context(response)
}

#[test]
fn user_renews_no_foreign_lease_and_writes_nothing_after_its_deletion() {
    let name = "store::user_renews_no_foreign_lease_and_writes_nothing_after_its_deletion";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        // The keys are `a` and `b`, in base64.
        for (path, body) in [
            ("lease/grant", json!({"ID": 7, "TTL": 600})),
            ("kv/put", json!({"key": "Yg==", "lease": 7})),
            ("auth/user/add", json!({"name": "root", "password": "pw"})),
            ("auth/user/grant", json!({"user": "root", "role": "root"})),
            ("auth/user/add", json!({"name": "app", "password": "pw"})),
            ("auth/role/add", json!({"name": "app"})),
            (
                "auth/role/grant",
                json!({"name": "app", "perm": {"permType": "READWRITE", "key": "YQ=="}}),
            ),
            ("auth/user/grant", json!({"user": "app", "role": "app"})),
            ("auth/enable", json!({})),
        ] {
            let response = gateway("", path, &body)?;
            ensure!(response.ends_with("200"), "{path}: {response}");
        }
        let (root, app) = (log_in("root")?, log_in("app")?);
        ensure!(gateway(&app, "lease/keepalive", &json!({"ID": 7}))?.contains("permission denied"));
        ensure!(
            gateway(&root, "auth/user/changepw", &json!({"name": "root"}))?.contains("password is empty")
        );

        let header = format!("Authorization: Bearer {app}");
        let at_third = |arguments: &[&str]| {
            curl(
                &[
                    arguments,
                    &["-H", &header, "http://10.0.0.3:2391/v1/kv/a?consistent=false"],
                ]
                .concat(),
            )
        };
        lead(machines, 1)?;
        eventually("the third member knows the user", DEADLINE, || {
            at_third(&["-X", "PUT", "-d", "before"])?;
            ensure!(gateway(&root, "kv/range", &json!({"key": "YQ=="}))?.contains("YmVmb3Jl"));
            Ok(())
        })?;
        // Its own packets still reach the leader, so both the direct attempt and the queued write arrive.
        machines.block(3, "ip saddr 10.0.0.1-10.0.0.2")?;
        ensure!(gateway(&root, "auth/user/delete", &json!({"name": "app"}))?.ends_with("200"));
        at_third(&["-X", "PUT", "-d", "after"])?;
        machines.unblock(3)?;
        eventually("the queued write is dropped", DEADLINE, || {
            ensure!(
                machines
                    .agent(3)?
                    .output()
                    .contains("dropped a queued offline write")
            );
            Ok(())
        })?;
        ensure!(gateway(&root, "kv/range", &json!({"key": "YQ=="}))?.contains("YmVmb3Jl"));
        ensure!(
            machines
                .agent(1)?
                .output()
                .contains(r#"who="root" from="10.0.0.254""#)
        );
        Ok(())
    });
}

#[test]
fn foreign_page_is_refused_and_a_write_over_the_quota_raises_the_alarm() {
    let name = "store::foreign_page_is_refused_and_a_write_over_the_quota_raises_the_alarm";
    on_three(
        name,
        &json!({"kind": "kv", "storageBytesMax": "1Mi"}),
        |machines| {
            let at = |path: &str, arguments: &[&str]| {
                curl(&[arguments, &[&format!("http://10.0.0.1:2391/{path}")]].concat())
            };
            for path in ["v1/txn", "v3/kv/deleterange"] {
                ensure!(at(path, &["-H", "Origin: http://other.example", "-d", "{}"])?.ends_with("403"));
            }
            let value = machines.disk(1).join("value");
            fs::write(&value, vec![b'x'; 600_000])?;
            let put = |key: &str| {
                at(
                    &format!("v1/kv/{key}?blocking=true"),
                    &["-o", "/dev/null", "-T", &value.to_string_lossy()],
                )
            };
            ensure!([put("a")?, put("b")?] == ["200", "507"]);
            ensure!(at("health", &[])?.contains("ALARM NOSPACE"));
            await_status(machines, 4, "for lack of space")?;
            at("v1/kv/a?blocking=true", &["-X", "DELETE"])?;
            await_status(machines, 0, "kv is healthy")
        },
    );
}

#[test]
fn read_that_waits_at_a_lagging_member_is_judged_by_the_new_tokens() {
    let name = "store::read_that_waits_at_a_lagging_member_is_judged_by_the_new_tokens";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        lead(machines, 1)?;
        await_status(machines, 0, "kv is healthy")?;
        machines.block(3, "ip saddr 10.0.0.1-10.0.0.2")?;
        let mut reader = TcpStream::connect("10.0.0.3:2391")?;
        reader.set_read_timeout(Some(DEADLINE))?;
        reader.write_all(b"GET /v1/kv/key?timeoutMs=60000 HTTP/1.1\r\nHost: store\r\n\r\n")?;
        fs::write(machines.disk(1).join("tokens"), r#"{"tokens": []}"#)?;
        command(
            machines,
            "config apply @",
            json!({"service": {"tokensFile": "/var/lib/quorate/tokens"}}),
        )?;
        machines.unblock(3)?;
        let status = BufReader::new(reader).lines().next().context("no response")??;
        ensure!(status.contains("401"), "{status}");
        Ok(())
    });
}

#[test]
fn expiry_revokes_lasting_tokens_and_ends_new_ones() {
    let name = "store::expiry_revokes_lasting_tokens_and_ends_new_ones";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        gateway("", "auth/user/add", &json!({"name": "root", "password": "pw"}))?;
        gateway("", "auth/user/grant", &json!({"user": "root", "role": "root"}))?;
        gateway("", "auth/enable", &json!({}))?;
        start_cache(machines, &json!({"kind": "kv"}))?;
        let await_response = |token: &str, part: &str| {
            eventually(&format!("a member and the cache say `{part}`"), DEADLINE, || {
                for host in [2, CACHE] {
                    let url = format!("http://10.0.0.{host}:2391/v1/kv/key?consistent=false");
                    let response = curl(&["-H", &format!("Authorization: Bearer {token}"), &url])?;
                    ensure!(response.contains(part), "{url}: {response}");
                }
                Ok(())
            })
        };
        let limit = |seconds: u32| {
            command(
                machines,
                "config apply @",
                json!({"service": {"userTokenSeconds": seconds}}),
            )
        };
        let lasting = log_in("root")?;
        await_response(&lasting, "}200")?;
        limit(3600)?;
        await_response(&lasting, "not valid")?;
        let long = log_in("root")?;
        limit(1)?;
        await_response(&log_in("root")?, "has expired")?;
        await_response(&long, "}200")
    });
}
