//! An etcd administrator's tools keep working: health checks and alerts tell the truth, and etcd's flags have options.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::etcd::client;
use e2e::process::{Process, outcome, run};
use e2e::program::stock;
use e2e::{Group, Setup, Site as _, curl, eventually};
use rustix::process::Signal;
use serde_json::json;

/// Runs a script against the leader's port. Returns its exit code and its output.
fn shell(group: &Group, script: &str) -> anyhow::Result<(i32, String)> {
    outcome(client(&[group.kv_port()], "bash", &["-c", script])?)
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
    let group = Setup::kv().local()?;
    let large = r#"{ echo; for n in $(seq 200); do echo "put k$n v"; done; echo; echo; } | etcdctl txn"#;
    let preflight = "curl -si -X OPTIONS -H 'Origin: https://app.example' $URL/v3beta/kv/range";
    await_output(&group, large, "too many operations")?;
    ensure!(!shell(&group, preflight)?.1.contains("access-control"));
    let put = r#"curl -s $URL/v3beta/kv/put -d '{"key": "YQ=="}'"#;
    await_output(&group, put, "revision")?;
    await_output(&group, "curl -s $URL/readyz/linearizable_read", "ok")?;

    let options = json!({
        "kind": "kv", "transactionOpsMax": 200, "corsOrigins": ["https://app.example"], "historySeconds": 1,
        "advertisedClientUrl": "https://{name}.example:2379", "valueBytesMax": "10Mi",
    });
    group.cli_with_file("config apply", &json!({"service": options}))?;
    await_output(&group, large, "SUCCESS")?;
    let allowed = "access-control-allow-origin: https://app.example";
    await_output(&group, preflight, allowed)?;
    await_output(&group, "etcdctl member list", "https://kv-2.example:2379")?;
    let huge =
        "head -c 10485760 /dev/zero | etcdctl --max-request-bytes 20000000 --command-timeout 30s put huge";
    await_output(&group, huge, "OK")?;
    await_output(&group, "etcdctl get a --rev 2", "has been compacted")
}

/// The value of a metric, summed over all members.
fn total(group: &Group, series: &str) -> anyhow::Result<f64> {
    let mut text = String::new();
    for port in group.kv_member_ports() {
        text += &curl(format!("127.0.0.1:{port}/metrics")).text()?;
    }
    let lines = Vec::from_iter(text.lines().filter(|line| line.starts_with(series)));
    ensure!(!lines.is_empty(), "there is no {series}");
    lines
        .iter()
        .map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<f64>()?))
        .sum()
}

#[test]
fn renewals_write_no_log_entries_and_the_metrics_show_what_does() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let (_, granted) = shell(&group, "etcdctl lease grant 600 | cut -d ' ' -f 2")?;
    ensure!(u64::from_str_radix(granted.trim(), 16)? > 1 << 40, "{granted}");
    let committed = || total(&group, "etcd_server_proposals_committed_total");
    let before = committed()?;
    for port in group.kv_member_ports() {
        let renew = format!("etcdctl lease keep-alive --once {}", granted.trim());
        let renewals = format!("for n in $(seq 10); do {renew}; done");
        let output = run(client(&[port], "bash", &["-c", &renewals])?, None)?;
        let renewed = output.matches("keepalived with TTL(600)").count();
        ensure!(renewed == 10, "{output}");
    }
    // Each member may still open its session, but 30 renewals would be 90 on three members.
    ensure!(committed()? - before < 30.0);

    let large = "head -c 100000 /dev/zero | etcdctl put k && etcdctl get k >/dev/null";
    ensure!(shell(&group, large)?.0 == 0);
    let keep_alive = r#"grpc_server_started_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}"#;
    eventually("the metrics have counted all that", DEADLINE, || {
        for (series, least) in [
            ("etcd_network_client_grpc_received_bytes_total", 1e5),
            ("etcd_network_client_grpc_sent_bytes_total", 1e5),
            ("etcd_network_peer_sent_bytes_total", 2e5),
            ("etcd_network_peer_received_bytes_total", 2e5),
            ("etcd_network_peer_round_trip_time_seconds_count", 1.0),
            ("etcd_disk_wal_fsync_duration_seconds_count", 6.0),
            ("etcd_disk_backend_commit_duration_seconds_count", 6.0),
            (keep_alive, 30.0),
            (
                r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="LeaseKeepAlive""#,
                1.0,
            ),
        ] {
            ensure!(total(&group, series)? >= least, "{series}");
        }
        ensure!(total(&group, "etcd_server_proposals_pending")? < 1.0);
        Ok(())
    })
}

#[test]
fn quiet_watch_resumes_after_eviction_and_a_restart_of_all_members() -> anyhow::Result<()> {
    let group = Setup::kv().options(json!({"historyBytesMax": 1000})).local()?;
    let fill = "etcdctl put quiet old && etcdctl put gone 1 && etcdctl del gone && for n in $(seq 9); do etcdctl put busy $n; done";
    ensure!(shell(&group, fill)?.0 == 0);
    group.kill_all_members()?;
    group.all_ready()?;
    let quiet = "etcdctl put quiet new && timeout 2 etcdctl watch quiet --rev 3";
    await_output(&group, quiet, "new")?;
    let gone = "timeout 2 etcdctl watch gone --rev 4";
    await_output(&group, gone, "has been compacted")
}

#[test]
fn clients_are_served_whatever_authority_they_send() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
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
    let group = Setup::kv().local()?;
    let rules = json!({"groups": [{"name": "etcd", "rules": [
        {"alert": "LeaderChanged", "expr": "increase(etcd_server_leader_changes_seen_total[5m]) > 0"},
        {"alert": "NoLeader", "expr": "etcd_server_has_leader == 0"},
    ]}]});
    let ports = group.kv_member_ports();
    let targets = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    let config = json!({
        "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
    });
    fs::write(group.scratch().join("rules.yaml"), rules.to_string())?;
    fs::write(group.scratch().join("prometheus.yml"), config.to_string())?;
    let port = e2e::ports::free_run(1)?;
    let mut command = Command::new(stock("prometheus", "prometheus")?);
    command.current_dir(group.scratch());
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);
    let _prometheus = Process::start("Prometheus", command, group.scratch().join("prometheus.log"))?;
    let query = |query: &str| {
        format!("curl -s http://127.0.0.1:{port}/api/v1/query --data-urlencode 'query={query}'")
    };
    await_output(&group, &query("sum(etcd_server_has_leader)"), r#","3"]"#)?;
    ensure!(shell(&group, "etcdctl endpoint health --cluster")?.0 == 0);

    let first = group.signal_leader(Signal::STOP)?;
    await_output(&group, &query("ALERTS"), "LeaderChanged")?;
    eventually("the health check fails for one member", DEADLINE, || {
        let (code, output) = shell(&group, "etcdctl endpoint health --cluster --command-timeout 2s")?;
        let healthy = output.matches("is healthy").count();
        ensure!(code != 0 && healthy == 2, "{output}");
        Ok(())
    })?;
    let second = group.signal_leader(Signal::STOP)?;
    let fired = await_output(&group, &query("ALERTS"), "NoLeader");
    for member in [first, second] {
        // The supervisor may have replaced a member that was paused for long.
        e2e::process::signal(member.pid.context("no process")?, Signal::CONT).ok();
    }
    fired
}
