//! The store refuses what its rules forbid on every way in, and its health checks say what clients see.

use super::*;

/// Calls etcd's JSON gateway on the first machine.
fn gateway(token: &str, path: &str, body: Value) -> Curl {
    let request = curl(format!("http://10.0.0.1:2391/v3/{path}")).post(&body.to_string());
    request.args(["-H", &format!("Authorization: {token}")])
}

fn log_in(name: &str) -> anyhow::Result<String> {
    let response = gateway("", "auth/authenticate", json!({"name": name, "password": "pw"})).json()?;
    Ok(response["token"]
        .as_str()
        .context(response.to_string())?
        .to_owned())
}

/// Starts the edge cache, and waits until it has stored its group's tokens and users. A response does not prove that:
/// until then the edge cache forwards requests to a member.
fn start_ready_cache(machines: &mut Machines) -> anyhow::Result<()> {
    start_cache(machines, Setup::kv())?;
    eventually("the edge cache is ready", DEADLINE, || {
        ensure!(machines.status(CACHE)?.detail.is_some_and(|detail| detail.ready));
        Ok(())
    })
}

#[test]
fn user_renews_no_foreign_lease_and_writes_nothing_after_its_deletion() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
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
            responds(gateway("", path, body), 200)?;
        }
        let (root, app) = (log_in("root")?, log_in("app")?);
        let renewal = gateway(&app, "lease/keepalive", json!({"ID": 7}));
        ensure!(renewal.text()?.contains("permission denied"));
        let change = gateway(&root, "auth/user/changepw", json!({"name": "root"}));
        ensure!(change.text()?.contains("password is empty"));

        let at_third = || curl("http://10.0.0.3:2391/v1/kv/a?consistent=false").token(&app);
        let read = gateway(&root, "kv/range", json!({"key": "YQ=="}));
        machines.make_leader(1)?;
        eventually("the third member knows the user", DEADLINE, || {
            at_third().put("before").text()?;
            ensure!(read.text()?.contains("YmVmb3Jl"));
            Ok(())
        })?;
        // Its own packets still reach the leader, so both the direct attempt and the queued write arrive.
        machines.block(3, "ip saddr 10.0.0.1-10.0.0.2")?;
        responds(gateway(&root, "auth/user/delete", json!({"name": "app"})), 200)?;
        at_third().put("after").text()?;
        machines.unblock(3)?;
        machines.await_log(3, "dropped a queued offline write")?;
        ensure!(read.text()?.contains("YmVmb3Jl"));
        let log = machines.agent(1)?.output();
        ensure!(log.contains(r#"who="root" from="10.0.0.254""#));
        Ok(())
    })
}

#[test]
fn foreign_page_is_refused_and_a_write_over_the_quota_raises_the_alarm() -> anyhow::Result<()> {
    let small = Setup::kv().options(json!({"storageBytesMax": "1Mi"}));
    on_three(small, |machines| {
        let at = |path: &str| curl(format!("http://10.0.0.1:2391/{path}"));
        for path in ["v1/txn", "v3/kv/deleterange"] {
            let foreign = at(path).args(["-H", "Origin: http://other.example"]);
            responds(foreign.post("{}"), 403)?;
        }
        let value = machines.scratch().join("value");
        fs::write(&value, vec![b'x'; 600_000])?;
        responds(at("v1/kv/a?blocking=true").args(["-T"]).args([&value]), 200)?;
        responds(at("v1/kv/b?blocking=true").args(["-T"]).args([&value]), 507)?;
        ensure!(at("health").text()?.contains("ALARM NOSPACE"));
        await_status(machines, 4, "for lack of space")?;
        at("v1/kv/a?blocking=true").args(["-X", "DELETE"]).text()?;
        await_status(machines, 0, "kv is healthy")
    })
}

#[test]
fn read_that_waits_at_a_lagging_member_is_judged_by_the_new_tokens() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        machines.make_leader(1)?;
        await_status(machines, 0, "kv is healthy")?;
        machines.block(3, "ip saddr 10.0.0.1-10.0.0.2")?;
        let mut reader = TcpStream::connect("10.0.0.3:2391")?;
        reader.set_read_timeout(Some(DEADLINE))?;
        reader.write_all(b"GET /v1/kv/key?timeoutMs=60000 HTTP/1.1\r\nHost: store\r\n\r\n")?;
        let tokens = machines.write_file(1, "tokens", r#"{"tokens": []}"#)?;
        change(machines, json!({"service": {"tokensFile": tokens}}))?;
        machines.unblock(3)?;
        let status = BufReader::new(reader).lines().next().context("no response")??;
        ensure!(status.contains("401"), "{status}");
        Ok(())
    })
}

#[test]
fn expiry_revokes_lasting_tokens_and_ends_new_ones() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        gateway("", "auth/user/add", json!({"name": "root", "password": "pw"})).text()?;
        gateway("", "auth/user/grant", json!({"user": "root", "role": "root"})).text()?;
        gateway("", "auth/enable", json!({})).text()?;
        start_cache(machines, Setup::kv())?;
        let await_response = |token: &str, part: &str| {
            eventually(&format!("a member and the cache say `{part}`"), DEADLINE, || {
                for host in [2, CACHE] {
                    let url = format!("http://10.0.0.{host}:2391/v1/kv/key?consistent=false");
                    let (status, body) = curl(&url).token(token).response()?;
                    let response = format!("{body}{status}");
                    ensure!(response.contains(part), "{url}: {response}");
                }
                Ok(())
            })
        };
        let limit = |seconds: u32| change(machines, json!({"service": {"userTokenSeconds": seconds}}));
        let lasting = log_in("root")?;
        await_response(&lasting, "}200")?;
        limit(3600)?;
        await_response(&lasting, "not valid")?;
        let long = log_in("root")?;
        limit(1)?;
        await_response(&log_in("root")?, "has expired")?;
        await_response(&long, "}200")
    })
}

#[test]
fn expired_token_keeps_its_watch_and_lease_until_the_password_changes() -> anyhow::Result<()> {
    on_three(Setup::kv().options(json!({"userTokenSeconds": 3})), |_| {
        for (path, body) in [
            ("lease/grant", json!({"ID": 7, "TTL": 600})),
            ("auth/user/add", json!({"name": "root", "password": "pw"})),
            ("auth/user/grant", json!({"user": "root", "role": "root"})),
            ("auth/enable", json!({})),
        ] {
            responds(gateway("", path, body), 200)?;
        }
        let (place, token, key) = (tempfile::tempdir()?, log_in("root")?, json!({"key": "YQ=="}));
        let watch = gateway(&token, "watch", json!({"create_request": key})).args(["--no-buffer"]);
        let watch = Process::start("watch", watch.command(), place.path().join("watch"))?;
        let await_watch = |part: &str| {
            eventually(&format!("the watch says `{part}`"), DEADLINE, || {
                ensure!(watch.output().contains(part), "{}", watch.output());
                Ok(())
            })
        };
        await_watch("created")?;
        eventually("the token expires", DEADLINE, || {
            responds(gateway(&token, "kv/range", key.clone()), 401)
        })?;

        let renewal = gateway(&token, "lease/keepalive", json!({"ID": 7}));
        let native = || {
            curl("http://10.0.0.1:2391/v1/leases/7/keepalive")
                .post("")
                .token(&token)
        };
        ensure!(renewal.json()?["result"]["TTL"] == "600");
        responds(native(), 200)?;
        responds(gateway(&log_in("root")?, "kv/put", key), 200)?;
        await_watch("events")?;

        let password = json!({"name": "root", "password": "new"});
        responds(gateway(&log_in("root")?, "auth/user/changepw", password), 200)?;
        await_watch("invalid auth token")?;
        ensure!(renewal.text()?.contains("invalid auth token"));
        responds(native(), 401)
    })
}

#[test]
fn cache_leaves_single_keys_and_write_only_permissions_to_a_member() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        // The keys are `a` and `b`, in base64.
        let grant = |access: &str, key: &str| {
            (
                "auth/role/grant",
                json!({"name": "app", "perm": {"permType": access, "key": key}}),
            )
        };
        for (path, body) in [
            ("auth/user/add", json!({"name": "root", "password": "pw"})),
            ("auth/user/grant", json!({"user": "root", "role": "root"})),
            ("auth/user/add", json!({"name": "app", "password": "pw"})),
            ("auth/role/add", json!({"name": "app"})),
            grant("READ", "YQ=="),
            grant("WRITE", "Yg=="),
            ("auth/user/grant", json!({"user": "app", "role": "app"})),
            ("auth/enable", json!({})),
        ] {
            responds(gateway("", path, body), 200)?;
        }
        let app = log_in("app")?;
        start_ready_cache(machines)?;
        let at = |key: &str| curl(format!("http://10.0.0.4:2391/v1/kv/{key}?consistent=false")).token(&app);
        responds(at("a"), 200)?;
        responds(at("b").put("x"), 200)?;
        [at("a").put("x"), at("b"), at("ab")]
            .into_iter()
            .try_for_each(|request| responds(request, 403))
    })
}

#[test]
fn member_that_has_missed_a_new_token_drops_none_of_its_offline_writes() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        let apply_tokens = |machines: &Machines, names: &[&str]| {
            let token = |name: &&str| json!({"name": name, "token": name.repeat(8), "access": "write"});
            let tokens = json!({"tokens": Vec::from_iter(names.iter().map(token))});
            let tokens = machines.write_file(1, "tokens", tokens.to_string())?;
            change(machines, json!({"service": {"tokensFile": tokens}}))
        };
        let at = |number: usize, path: &str| {
            curl(format!("http://10.0.0.{number}:2391/v1/{path}")).token(&"new".repeat(8))
        };
        machines.make_leader(1)?;
        apply_tokens(machines, &["ops"])?;
        // The third member still sends to the leader, and gets its responses, but no log entries.
        let port = machines.service().local_peer_port();
        machines.block(3, &format!("ip saddr 10.0.0.1-10.0.0.2 tcp dport {port}"))?;
        apply_tokens(machines, &["ops", "new"])?;
        start_ready_cache(machines)?;
        responds(at(CACHE, "kv/a?consistent=false"), 200)?;
        let mut file = Setup::kv().fields(json!({"role": "cache"})).file(CACHE);
        file["seeds"] = json!(["10.0.0.3"]);
        machines.configure(CACHE, &file)?;
        machines.start_configured(CACHE)?;
        eventually("an offline write", DEADLINE, || {
            responds(at(CACHE, "kv/a?consistent=false").put("queued"), 202)
        })?;
        machines.await_log(CACHE, "the upstream group is unreachable")?;
        machines.unblock(3)?;
        eventually("the write arrives", DEADLINE, || {
            ensure!(at(1, "kv/a").text()?.contains("queued"));
            Ok(())
        })
    })
}
