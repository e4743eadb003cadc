//! An etcd administrator's tools keep working: health checks and alerts tell the truth, and etcd's flags have options.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::etcd::programs;
use e2e::process::Process;
use e2e::program::stock;
use e2e::{Group, GroupOptions, eventually};
use operator_api::ServiceKind;
use rustix::process::Signal;
use serde_json::json;

fn start() -> anyhow::Result<Group> {
    let group = Group::start_with(GroupOptions {
        service: ServiceKind::Kv,
        ..GroupOptions::default()
    })?;
    group.all_ready()?;
    Ok(group)
}

/// Runs a script with `etcdctl` on its path, and `$URL` as the leader's port. Returns whether it succeeded, and its output.
fn shell(group: &Group, script: &str) -> anyhow::Result<(bool, String)> {
    let url = format!("http://127.0.0.1:{}", group.kv_port());
    let script = format!("PATH={}:$PATH; exec 2>&1; {script}", programs()?.display());
    let mut shell = Command::new("bash");
    let output = shell
        .args(["-c", &script])
        .env("URL", &url)
        .env("ETCDCTL_ENDPOINTS", &url)
        .env("no_proxy", "*")
        .output()?;
    Ok((
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    ))
}

fn await_output(group: &Group, script: &str, part: &str) -> anyhow::Result<()> {
    eventually(&format!("`{script}` prints `{part}`"), DEADLINE, || {
        let (_, output) = shell(group, script)?;
        ensure!(output.contains(part), "{output}");
        Ok(())
    })
}

#[test]
fn options_for_etcds_flags_change_while_the_group_runs() -> anyhow::Result<()> {
    let group = start()?;
    let large = r#"{ echo; for n in $(seq 200); do echo "put k$n v"; done; echo; echo; } | etcdctl txn"#;
    let preflight = "curl -si -X OPTIONS -H 'Origin: https://app.example' $URL/v3beta/kv/range";
    await_output(&group, large, "too many operations")?;
    ensure!(!shell(&group, preflight)?.1.contains("access-control"));
    await_output(
        &group,
        "curl -s $URL/v3beta/kv/put -d '{\"key\": \"YQ==\"}'",
        "revision",
    )?;
    await_output(&group, "curl -s $URL/readyz/linearizable_read", "ok")?;

    let options = json!({
        "kind": "kv", "transactionOpsMax": 200, "corsOrigins": ["https://app.example"], "historySeconds": 1,
        "advertisedClientUrl": "https://{name}.example:2379",
    });
    let file = group.scratch().join("kv.json");
    fs::write(&file, json!({"service": options}).to_string())?;
    group.succeed(&["config", "apply", &file.to_string_lossy()])?;
    await_output(&group, large, "SUCCESS")?;
    await_output(
        &group,
        preflight,
        "access-control-allow-origin: https://app.example",
    )?;
    await_output(&group, "etcdctl member list", "https://kv-2.example:2379")?;
    await_output(&group, "etcdctl get a --rev 2", "has been compacted")
}

#[test]
fn clients_are_served_whatever_authority_they_send() -> anyhow::Result<()> {
    let group = start()?;
    for authority in [
        "#initially=[127.0.0.1:2379]",
        "a:1,b:2,c:3",
        "http://127.0.0.1:2379",
    ] {
        let put = format!(
            "curl -s --http2-prior-knowledge -H 'Host: {authority}' $URL/v3/kv/put -d '{{\"key\": \"YQ==\"}}'"
        );
        let (_, output) = shell(&group, &put)?;
        ensure!(output.contains("revision"), "{authority}: {output}");
    }
    Ok(())
}

#[test]
fn health_checks_and_alerts_on_etcds_metrics_notice_lost_members() -> anyhow::Result<()> {
    let group = start()?;
    let rules = json!({"groups": [{"name": "etcd", "rules": [
        {"alert": "LeaderChanged", "expr": "increase(etcd_server_leader_changes_seen_total[5m]) > 0"},
        {"alert": "NoLeader", "expr": "etcd_server_has_leader == 0"},
    ]}]});
    let targets = Vec::from_iter(
        group
            .kv_member_ports()
            .iter()
            .map(|port| format!("127.0.0.1:{port}")),
    );
    let config = json!({
        "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
    });
    fs::write(group.scratch().join("rules.yaml"), rules.to_string())?;
    fs::write(group.scratch().join("prometheus.yml"), config.to_string())?;
    let (mut command, port) = (
        Command::new(stock("prometheus", "prometheus")?),
        e2e::ports::free_run(1)?,
    );
    command
        .current_dir(group.scratch())
        .arg(format!("--web.listen-address=127.0.0.1:{port}"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);
    let _prometheus = Process::start("Prometheus", command, group.scratch().join("prometheus.log"))?;
    let query = |query: &str| {
        format!("curl -s http://127.0.0.1:{port}/api/v1/query --data-urlencode 'query={query}'")
    };
    await_output(&group, &query("sum(etcd_server_has_leader)"), r#","3"]"#)?;
    ensure!(shell(&group, "etcdctl endpoint health --cluster")?.0);

    let first = group.signal_leader(Signal::STOP)?;
    await_output(&group, &query("ALERTS"), "LeaderChanged")?;
    eventually("the health check fails for one member", DEADLINE, || {
        let (is_healthy, output) = shell(&group, "etcdctl endpoint health --cluster --command-timeout 2s")?;
        ensure!(
            !is_healthy && output.matches("is healthy").count() == 2,
            "{output}"
        );
        Ok(())
    })?;
    let second = group.signal_leader(Signal::STOP)?;
    let fired = await_output(&group, &query("ALERTS"), "NoLeader");
    for member in [first, second] {
        e2e::process::signal(member.pid.context("no process")?, Signal::CONT)?;
    }
    fired
}
