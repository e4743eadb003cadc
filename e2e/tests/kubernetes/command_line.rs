//! The agent's commands need no flags inside a pod, or through `kubectl quorate`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use anyhow::ensure;
use e2e::kubernetes::{ClusterTest, DEADLINE, KvCluster, image, manifest};
use e2e::{Setup, eventually};
use serde_json::json;

#[test]
fn commands_need_no_flags_in_a_pod_of_each_kind() -> anyhow::Result<()> {
    ClusterTest::shared("command-line").run(|space, _operator| {
        let tftp = [
            ("profiles assign local default", "boots"),
            ("profiles ls", "default"),
            ("files ls --json", "[]"),
            ("devices --json", "devices"),
        ];
        for (setup, name, own) in [
            (Setup::tftp(), "boot", &tftp[..]),
            (
                Setup::kv(),
                "store",
                &[("kv set colour red", ""), ("kv get colour", "red")],
            ),
            (
                Setup::adc(),
                "hub",
                &[("adc ban 192.0.2.1", "banned"), ("adc bans", "192.0.2.1")],
            ),
        ] {
            setup.pods(space, name)?;
            let transfer = format!("members transfer {name}-2");
            let common = [
                (transfer.as_str(), "leads"),
                ("status", "leader"),
                ("members ls", "voter"),
                ("config show", "kind"),
                ("backup --archive /var/lib/quorate/archive", "log index"),
            ];
            for (line, expected) in common.iter().chain(own) {
                let command = Vec::from_iter(["quorate-agent"].into_iter().chain(line.split(' ')));
                // `kubectl exec` fails while the API server's datastore fails over.
                eventually(line, DEADLINE, || {
                    let text = space.exec(&format!("{name}-1"), &command)?;
                    ensure!(text.contains(expected), "{text}");
                    Ok(())
                })?;
            }
            let here = tempfile::tempdir()?;
            for (line, expected) in common
                .iter()
                .chain(own)
                .filter(|(line, _)| !line.contains("assign"))
            {
                let line = format!(
                    "{name} {}",
                    line.replace("/var/lib/quorate/", "")
                        .replace("ban 192.0.2.1", "ban 192.0.2.2")
                        .replace("-2", "-0")
                );
                let mut plugin = space.plugin(&Vec::from_iter(line.split(' ')))?;
                plugin.current_dir(&here);
                let text = e2e::process::run(plugin, None)?;
                ensure!(text.contains(expected), "{line}: {text}");
            }
            ensure!(
                here.path().join("archive").exists(),
                "the backup is not on this machine"
            );
        }
        Ok(())
    })
}

#[test]
fn plugin_reaches_a_closed_store_through_a_proxy() -> anyhow::Result<()> {
    ClusterTest::shared("plugin").run(|space, _operator| {
        let spec = json!({"access": "Closed", "replicas": 1});
        KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let proxy = TcpListener::bind("127.0.0.1:0")?;
        let (url, tunnels) = (
            format!("http://{}", proxy.local_addr()?),
            Arc::new(AtomicUsize::new(0)),
        );
        let counted = Arc::clone(&tunnels);
        std::thread::spawn(move || {
            for near in proxy.incoming().flatten() {
                counted.fetch_add(1, Relaxed);
                std::thread::spawn(move || connect(&near));
            }
        });
        let run = |line: &str, no_proxy: &str| {
            let mut plugin = space.plugin(&Vec::from_iter(line.split(' ')))?;
            plugin.env("HTTPS_PROXY", &url).env("NO_PROXY", no_proxy);
            e2e::process::run(plugin, None)
        };
        let server = space.kubectl(&["config", "view", "--minify", "-o", "jsonpath={..server}"])?;
        let host = server
            .trim_start_matches("https://")
            .split(':')
            .next()
            .unwrap_or_default();
        run("store kv set colour red", host)?;
        ensure!(tunnels.load(Relaxed) == 0);
        ensure!(run("store kv get colour", "example.invalid")?.contains("red") && tunnels.load(Relaxed) > 0);
        Ok(())
    })
}

#[test]
fn commands_reach_the_agent_beside_a_sidecar_that_comes_first() -> anyhow::Result<()> {
    ClusterTest::shared("sidecar").run(|space, operator| {
        let spec = json!({"access": "Closed", "replicas": 1, "drainSeconds": 0});
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        // A mesh's webhook would change the pod alone. The operator would undo this change of the template.
        drop(operator);
        let sidecar = json!({
            "name": "mesh", "image": image("clients")?, "imagePullPolicy": "IfNotPresent", "args": ["3600"],
            "ports": [{"name": "admin", "containerPort": 15000}],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        });
        let patch =
            json!([{"op": "add", "path": "/spec/template/spec/containers/0", "value": sidecar}]).to_string();
        space.kubectl(&["patch", "statefulset", "store", "--type=json", "--patch", &patch])?;
        space.kubectl(&["delete", "pod", &store.pod(1)])?;
        space.await_condition("pod", "store-0", "Ready", DEADLINE)?;
        ensure!(space.get("pod", "store-0")?["spec"]["containers"][0]["name"] == "mesh");
        eventually("the plugin writes", DEADLINE, || {
            e2e::process::run(space.plugin(&["store", "kv", "set", "colour", "red"])?, None)
        })?;
        let read = space.kubectl(&["exec", "store-0", "--", "quorate-agent", "kv", "get", "colour"])?;
        ensure!(read.contains("red"), "{read}");
        Ok(())
    })
}

/// Serves one `CONNECT` request (RFC 9110 §9.3.6).
fn connect(mut near: &TcpStream) -> anyhow::Result<()> {
    let head = Vec::from_iter(
        BufReader::new(near)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty()),
    );
    let target = head
        .first()
        .and_then(|line| line.split(' ').nth(1))
        .unwrap_or_default();
    let far = TcpStream::connect(target)?;
    near.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    std::thread::scope(|threads| {
        for (mut from, mut to) in [(near, &far), (&far, near)] {
            threads.spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
        }
    });
    Ok(())
}
