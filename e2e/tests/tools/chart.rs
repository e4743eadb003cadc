//! Checks the Helm chart's monitoring: each alert fires on its condition and on nothing else, and alerts and dashboards
//! use only metrics that exist. Needs no group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use e2e::alerts;
use e2e::program::{source_root, stock};
use serde_json::Value;

/// Samples of a series, one every 30 s, in promtool's notation.
type Series = BTreeMap<String, String>;

/// A series of a member of the group.
fn of(metric: &str, member: usize, labels: &str) -> String {
    format!("{metric}{{namespace=\"boot\", service=\"tftp\", member=\"net-{member}\"{labels}}}")
}

fn lag(peer: usize) -> String {
    of("quorate_member_lag_entries", 0, &format!(", peer=\"net-{peer}\""))
}

fn operator(pod: &str) -> String {
    format!("quorate_operator_leader{{namespace=\"quorate\", instance=\"{pod}\"}}")
}

/// A series of one operator about the kind of the group's resource.
fn of_kind(metric: &str, pod: &str) -> String {
    format!("quorate_operator_{metric}{{namespace=\"quorate\", instance=\"{pod}\", kind=\"TftpCluster\"}}")
}

/// The group's verdict, as the operator exports it.
fn verdict(health: &str) -> String {
    format!(
        "quorate_resource_health{{namespace=\"boot\", kind=\"TftpCluster\", name=\"net\", health=\"{health}\"}}"
    )
}

fn rounds(result: &str) -> String {
    format!(
        "quorate_operator_reconciles_total{{namespace=\"quorate\", kind=\"TftpCluster\", result=\"{result}\"}}"
    )
}

/// A condition of the group's resource, as the operator exports it.
fn condition(type_: &str) -> String {
    format!(
        "quorate_resource_condition{{namespace=\"boot\", kind=\"TftpCluster\", name=\"net\", condition=\"{type_}\"}}"
    )
}

/// Why the group's resource is degraded.
fn degraded(reason: &str) -> String {
    format!(
        "quorate_resource_degraded{{namespace=\"boot\", kind=\"TftpCluster\", name=\"net\", reason=\"{reason}\"}}"
    )
}

/// A series of a member of a group of another service.
fn beside(service: &str, metric: &str, member: usize, labels: &str) -> String {
    format!("{metric}{{namespace=\"boot\", service=\"{service}\", member=\"{service}-{member}\"{labels}}}")
}

fn kv(metric: &str, labels: &str) -> String {
    beside("kv", &format!("quorate_kv_{metric}"), 1, labels)
}

fn adc(metric: &str, labels: &str) -> String {
    beside("adc", &format!("quorate_adc_{metric}"), 1, labels)
}

const ENDS: &str = "quorate_tftp_transfers_total";
const OPENS: &str = "quorate_tftp_open_seconds_bucket";

/// The series of a healthy group of three, and of two operators.
fn healthy() -> Series {
    let mut series = Series::new();
    let mut add = |name: String, values: &str| _ = series.insert(name, values.to_owned());
    for member in 0..3 {
        add(
            of("quorate_serving", member, ""),
            if member == 0 { "1x200" } else { "0x200" },
        );
        for (metric, values) in [
            ("quorate_ready", "1x200"),
            ("quorate_voters", "3x200"),
            ("quorate_members", "3x200"),
            ("quorate_term", "7x200"),
            ("quorate_alarm", "0x200"),
            ("process_start_time_seconds", "1000x200"),
            ("process_open_fds", "100x200"),
            ("process_max_fds", "1000x200"),
            ("quorate_disk_size_bytes", "1000x200"),
            ("quorate_disk_free_bytes", "500x200"),
        ] {
            add(of(metric, member, ""), values);
        }
        add(version(member, "0.1.0"), "1x200");
        add(certificate("before", member), "0x200");
        add(certificate("after", member), "100000x200");
    }
    add(lag(1), "3x200");
    add(lag(2), "3x200");
    add(of(ENDS, 0, ", end=\"complete\""), "0+100x200");
    add(of(ENDS, 0, ", end=\"gave_up\""), "0+1x200");
    add(of(OPENS, 0, ", le=\"0.032\""), "0+100x200");
    add(of(OPENS, 0, ", le=\"+Inf\""), "0+100x200");
    for (metric, labels, values) in [
        ("storage_bytes", "", "500x200"),
        ("storage_bytes_max", "", "1000x200"),
        ("key_memory_bytes", "", "100x200"),
        ("key_memory_bytes_max", "", "1000x200"),
        ("outbox_pending", "", "0 7 0x200"),
        ("access_alarm", "", "0x200"),
        ("requests_total", ", outcome=\"ok\"", "0+100x200"),
        ("requests_total", ", outcome=\"timeout\"", "0+1x200"),
    ] {
        add(kv(metric, labels), values);
    }
    for (metric, labels, values) in [
        ("users", "", "40x200"),
        ("refused_logins_total", ", reason=\"full\"", "0x200"),
        ("turned_away_connections_total", "", "0+1x200"),
        ("slow_readers_total", "", "0+0.1x200"),
    ] {
        add(adc(metric, labels), values);
    }
    add(operator("a"), "1x200");
    add(operator("b"), "0x200");
    add(of_kind("resources", "a"), "1x200");
    add(of_kind("watch_errors_total", "a"), "0 1x200");
    add(condition("Available"), "1x200");
    add(condition("Ready"), "1x200");
    add(rounds("ok"), "0+10x200");
    add(rounds("error"), "0+1x200");
    series
}

fn version(member: usize, version: &str) -> String {
    of("quorate_build_info", member, &format!(", version=\"{version}\""))
}

/// The series for the start or the end of the validity of a member's certificate.
fn certificate(end: &str, member: usize) -> String {
    let metric = format!("quorate_certificate_not_{end}_timestamp_seconds");
    of(&metric, member, ", shown_to=\"members\"")
}

/// What is different from a healthy group, and which alerts have to fire after 95 minutes.
struct Case {
    what: &'static str,
    changed: Vec<(String, String)>,
    gone: Vec<String>,
    firing: &'static [&'static str],
}

/// A case of changed series.
fn changed(what: &'static str, series: &[(String, &str)], firing: &'static [&'static str]) -> Case {
    Case {
        what,
        changed: series
            .iter()
            .map(|(name, values)| (name.clone(), (*values).to_owned()))
            .collect(),
        gone: Vec::new(),
        firing,
    }
}

/// A case of series that are missing.
fn gone(what: &'static str, gone: Vec<String>, firing: &'static [&'static str]) -> Case {
    Case {
        gone,
        ..changed(what, &[], firing)
    }
}

fn cases() -> Vec<Case> {
    let mut cases = group_cases();
    cases.extend(other_cases());
    cases.extend(kv_and_adc_cases());
    cases.extend(oversight_cases());
    cases.extend(absence_cases());
    cases
}

fn absence_cases() -> Vec<Case> {
    let vanishing = |group: &'static str| {
        let members = ["quorate_ready", "quorate_serving"]
            .into_iter()
            .flat_map(|metric| (0..3).map(move |member| of(metric, member, "")));
        let series = members.chain([verdict("healthy")]).map(|name| (name, group));
        Vec::from_iter(series.chain([(operator("a"), "1x30 stale")]))
    };
    let records = |state: &str| {
        format!(
            "quorate_resource_records{{namespace=\"boot\", kind=\"BootDevice\", name=\"net\", state=\"{state}\"}}"
        )
    };
    let cache = |metric: &str| format!("quorate_{metric}{{namespace=\"boot\", member=\"net-cache-a-0\"}}");
    vec![
        changed(
            "a group that vanishes with the operator",
            &vanishing("1x30 stale"),
            &["QuorateGroupVanished", "QuorateOperatorDown"],
        ),
        changed(
            "a group that was deleted before",
            &vanishing("1x10 stale"),
            &["QuorateOperatorDown"],
        ),
        changed("ready devices", &[(records("ready"), "9x200")], &[]),
        changed(
            "a deletion that waits",
            &[(records("deleting"), "1x200")],
            &["QuorateRecordsNotReady"],
        ),
        changed(
            "the alarm of a cache that is cut off",
            &[(cache("alarm"), "1x200"), (cache("cache_connected"), "0x200")],
            &["QuorateCacheDisconnected"],
        ),
    ]
}

fn group_cases() -> Vec<Case> {
    let restarts: Vec<_> = (0..200).map(|at| (1000 + 300 * (at / 10)).to_string()).collect();
    vec![
        changed("a healthy group", &[], &[]),
        changed(
            "no member serves",
            &[(of("quorate_serving", 0, ""), "0x200")],
            &["QuorateNoLeader"],
        ),
        changed(
            "two serve",
            &[(of("quorate_serving", 1, ""), "1x200")],
            &["QuorateTwoLeaders"],
        ),
        changed(
            "the leader is scraped twice",
            &[(of("quorate_serving", 0, ", job=\"second\""), "1x200")],
            &[],
        ),
        changed(
            "an election every two minutes",
            &[(of("quorate_term", 1, ""), "0+0.25x200")],
            &["QuorateLeaderFlapping"],
        ),
        changed(
            "one of three is not ready",
            &[(of("quorate_ready", 2, ""), "0x200")],
            &["QuorateMemberNotReady", "QuorateQuorumAtRisk"],
        ),
        gone(
            "one of three cannot be scraped",
            vec![of("quorate_ready", 2, "")],
            &["QuorateMemberMissing", "QuorateQuorumAtRisk"],
        ),
        changed(
            "a member lags",
            &[(lag(2), "20000x200")],
            &["QuorateMemberLagging"],
        ),
        changed(
            "a full disk",
            &[(of("quorate_alarm", 1, ""), "1x200")],
            &["QuorateAlarm"],
        ),
        changed(
            "a disk that fills up",
            &[(of("quorate_disk_free_bytes", 1, ""), "90x200")],
            &["QuorateDiskFillsUp"],
        ),
        changed(
            "a certificate that is not renewed",
            &[(certificate("after", 1), "5800x200")],
            &["QuorateCertificateEnds"],
        ),
        changed(
            "a restart every five minutes",
            &[(of("process_start_time_seconds", 1, ""), &restarts.join(" "))],
            &["QuorateMemberRestarting"],
        ),
        changed(
            "descriptors run out",
            &[(of("process_open_fds", 1, ""), "900x200")],
            &["QuorateDescriptorsRunOut"],
        ),
    ]
}

fn kv_and_adc_cases() -> Vec<Case> {
    vec![
        changed(
            "a store that fills up",
            &[(kv("storage_bytes", ""), "950x200")],
            &["QuorateKvStorageFillsUp"],
        ),
        changed(
            "writes that no quorum takes",
            &[(kv("outbox_pending", ""), "3x200")],
            &["QuorateKvWritesWait"],
        ),
        changed(
            "a certificate that is none",
            &[(kv("access_alarm", ""), "1x200")],
            &["QuorateKvAccessAlarm"],
        ),
        changed(
            "one request of five times out",
            &[(kv("requests_total", ", outcome=\"timeout\""), "0+25x200")],
            &["QuorateKvRequestsTimeOut"],
        ),
        changed(
            "a full hub",
            &[(adc("refused_logins_total", ", reason=\"full\""), "0+2x200")],
            &["QuorateAdcHubFull"],
        ),
        changed(
            "a port scan",
            &[(adc("turned_away_connections_total", ""), "0+10x200")],
            &["QuorateAdcClientsTurnedAway"],
        ),
        changed(
            "a flooded chat",
            &[(adc("slow_readers_total", ""), "0+1x200")],
            &["QuorateAdcUsersTooSlow"],
        ),
    ]
}

fn oversight_cases() -> Vec<Case> {
    let cache = |metric| format!("quorate_cache_{metric}{{namespace=\"boot\", member=\"net-cache-far-0\"}}");
    vec![
        changed(
            "a degraded group",
            &[(verdict("degraded"), "1x200")],
            &["QuorateDegraded"],
        ),
        changed(
            "a leader that cannot store",
            &[(verdict("down"), "1x200")],
            &["QuorateUnavailable"],
        ),
        changed("a recovery", &[(of("quorate_term", 1, ""), "7x180 1008x20")], &[]),
        changed(
            "an archive that lags",
            &[(
                of("quorate_group_findings", 1, ", reason=\"BackupLagging\""),
                "1x200",
            )],
            &["QuorateContinuousBackupFails"],
        ),
        changed(
            "a cache that is cut off",
            &[(cache("connected"), "0x200")],
            &["QuorateCacheDisconnected"],
        ),
        changed(
            "a cache without room",
            &[(cache("without_room"), "2x200")],
            &["QuorateCacheTooSmall"],
        ),
        changed(
            "a controller that hangs",
            &[(rounds("ok"), "50x200"), (rounds("error"), "0x200")],
            &["QuorateControllerStalled"],
        ),
        changed(
            "a kind without resources",
            &[
                (rounds("ok"), "0x200"),
                (rounds("error"), "0x200"),
                (of_kind("resources", "a"), "0x200"),
            ],
            &[],
        ),
        changed(
            "a kind that cannot be listed",
            &[(of_kind("watch_errors_total", "a"), "0+1x200")],
            &["QuorateControllerStalled"],
        ),
    ]
}

/// One member is slow to stop, and reports the other two as unreachable.
fn hibernating() -> Case {
    let gone = |metric| [0, 2].map(|member| of(metric, member, ""));
    Case {
        gone: [gone("quorate_serving"), gone("quorate_ready")].concat(),
        ..changed(
            "a group that hibernates",
            &[
                (condition("Available"), "0x200"),
                (condition("Ready"), "0x200"),
                (condition("Hibernated"), "0x200"),
            ],
            &[],
        )
    }
}

fn starting() -> Case {
    changed(
            "a new group that does not start",
            &[
                (condition("Available"), "0x200"),
                (condition("Ready"), "0x200"),
                (verdict("down"), "1x200"),
                (of("quorate_serving", 0, ""), "0x200"),
                (of("quorate_alarm", 0, ""), "1x200"),
                (
                    "quorate_resource_lifecycle{namespace=\"boot\", kind=\"TftpCluster\", name=\"net\", phase=\"starting\"}".to_owned(),
                    "1x200",
                ),
            ],
            &["QuorateNotReady"],
        )
}

fn other_cases() -> Vec<Case> {
    vec![
        Case {
            gone: vec![version(1, "0.1.0")],
            ..changed(
                "an upgrade that stopped half way",
                &[(version(1, "0.2.0"), "1x200")],
                &["QuorateMixedVersions"],
            )
        },
        changed(
            "clients fall silent",
            &[(of(ENDS, 0, ", end=\"idle\""), "0+50x200")],
            &["QuorateTransfersFail"],
        ),
        changed(
            "sessions open slowly",
            &[
                (of(OPENS, 0, ", le=\"0.032\""), "0+10x200"),
                (of(OPENS, 0, ", le=\"1.024\""), "0+100x200"),
            ],
            &["QuorateTransfersOpenSlowly"],
        ),
        changed(
            "all operators stand by",
            &[(operator("a"), "0x200")],
            &["QuorateOperatorDown"],
        ),
        gone(
            "no operator",
            vec![operator("a"), operator("b")],
            &["QuorateOperatorDown"],
        ),
        changed(
            "a resource that serves no clients",
            &[(condition("Available"), "0x200")],
            &["QuorateUnavailable"],
        ),
        changed(
            "a resource that does not get ready",
            &[(condition("Ready"), "0x200")],
            &["QuorateNotReady"],
        ),
        hibernating(),
        starting(),
        changed(
            "a version that does not start",
            &[(degraded("UpgradeFailed"), "1x200")],
            &["QuorateUpgradeFailed"],
        ),
        changed(
            "a resource that is degraded for another reason",
            &[(degraded("MemberSilent"), "1x200")],
            &[],
        ),
        changed(
            "a backup that failed",
            &[(condition("BackedUp"), "0x200")],
            &["QuorateBackupMissed"],
        ),
        changed(
            "rounds fail",
            &[(rounds("error"), "0+20x200")],
            &["QuorateReconcilesFail"],
        ),
    ]
}

/// The beginning of a file for `promtool test rules`.
fn promtool_head() -> String {
    "rule_files: [rules.json]\nevaluation_interval: 30s\ntests:\n".to_owned()
}

fn add_series(text: &mut String, what: &str, series: &Series) {
    _ = write!(text, "- name: {what}\n  interval: 30s\n  input_series:\n");
    for (name, values) in series {
        _ = writeln!(text, "  - {{series: '{name}', values: '{values}'}}");
    }
    *text += "  promql_expr_test:\n";
}

fn add_expected(text: &mut String, at: &str, firing: &[&str]) {
    *text += "  - expr: count by (alertname) (ALERTS{alertstate=\"firing\"})\n";
    _ = write!(text, "    eval_time: {at}\n    exp_samples:\n");
    for alert in firing {
        _ = writeln!(text, "    - {{labels: '{{alertname=\"{alert}\"}}', value: 1}}");
    }
}

/// The cases as a file for `promtool test rules`.
fn promtool_file() -> String {
    let mut text = promtool_head();
    for case in cases() {
        let mut series = healthy();
        series.retain(|name, _| !case.gone.contains(name));
        series.extend(case.changed);
        add_series(&mut text, case.what, &series);
        add_expected(&mut text, "95m", case.firing);
    }
    text
}

/// Runs the cases with `promtool`. An error lists those that fail.
fn promtool_agrees(rules: &Value, text: &str) -> anyhow::Result<()> {
    let place = tempfile::tempdir()?;
    std::fs::write(place.path().join("rules.json"), rules.to_string())?;
    let file = place.path().join("alerts.yaml");
    std::fs::write(&file, text)?;
    let output = Command::new(stock("promtool", "prometheus")?)
        .args(["test", "rules"])
        .arg(&file)
        .output()?;
    anyhow::ensure!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

fn chart() -> PathBuf {
    source_root().join("charts/quorate")
}

#[test]
fn each_alert_fires_on_what_it_names_and_on_nothing_else() {
    promtool_agrees(&alerts::of_chart().unwrap(), &promtool_file()).unwrap();
}

#[test]
fn loss_of_all_members_raises_an_alert_within_two_minutes() {
    // All pods stop at 5m, and their series end. The operator polls every 10 s, and Prometheus scrapes every 30 s.
    let mut series = healthy();
    for (name, values) in &mut series {
        if name.contains("member=\"net-") {
            let alive = values.split('x').next().unwrap_or_default();
            *values = format!("{alive}x9 stale");
        }
    }
    for type_ in ["Available", "Ready"] {
        series.insert(condition(type_), "1x10 0x200".to_owned());
    }
    let mut text = promtool_head();
    add_series(&mut text, "a group that is lost as a whole", &series);
    add_expected(&mut text, "5m", &[]);
    add_expected(&mut text, "7m", &["QuorateUnavailable"]);
    promtool_agrees(&alerts::of_chart().unwrap(), &text).unwrap();
}

fn names(rules: &mut Value) -> BTreeSet<&str> {
    let names = alerts::each(rules).filter_map(|rule| rule["alert"].as_str());
    names.collect()
}

#[test]
fn every_alert_has_a_case() {
    let mut rules = alerts::of_chart().unwrap();
    let alerts = names(&mut rules);
    let cases = cases();
    let fired: BTreeSet<&str> = cases.iter().flat_map(|case| case.firing).copied().collect();
    assert_eq!(alerts, fired);
    let text = std::fs::read_to_string(source_root().join("docs/runbooks.md")).unwrap();
    let explained: BTreeSet<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .collect();
    assert_eq!(alerts, explained, "docs/runbooks.md explains each alert");
    let mut tests = String::new();
    sources(&source_root().join("e2e/tests/kubernetes/lab_alerts"), &mut tests).unwrap();
    let caused: BTreeSet<&str> = tests
        .split("await_alert(\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .collect();
    assert_eq!(alerts, caused, "tests on a real Kubernetes cause each alert");
}

/// Series that differ from those of a healthy group, and the alerts that must fire.
type MachineCase = (Vec<(String, &'static str)>, &'static [&'static str]);

/// The series of a healthy group on machines, and the cases.
fn machine_cases() -> (Vec<(String, &'static str)>, [MachineCase; 12]) {
    let of = |metric: &str, member: usize, labels: &str| {
        format!("{metric}{{job=\"quorate-boot\", instance=\"m{member}\", service=\"tftp\"{labels}}}")
    };
    let health = |member, health: &str| of("quorate_group_health", member, &format!(", health=\"{health}\""));
    let finding = |member| of("quorate_group_findings", member, ", reason=\"MemberAlarm\"");
    let gap = of("quorate_group_findings", 1, ", reason=\"BackupGap\"");
    let up = |member| of("up", member, "");
    let (yes, no) = ("1x200", "0x200");
    let healthy = [1, 2].map(|member| {
        [
            (up(member), yes),
            (health(member, "down"), no),
            (health(member, "degraded"), no),
        ]
    });
    let cases: [MachineCase; 12] = [
        (vec![], &[]),
        (vec![(health(1, "down"), yes), (finding(1), yes)], &[]),
        (
            vec![(health(1, "down"), yes), (health(2, "down"), yes)],
            &["QuorateGroupDown"],
        ),
        (
            vec![(health(1, "degraded"), yes), (finding(1), yes)],
            &["QuorateGroupDegraded"],
        ),
        (vec![(gap, yes)], &["QuorateContinuousBackupFails"]),
        (vec![(up(1), no)], &["QuorateMemberDown"]),
        (vec![(up(1), no), (up(2), no)], &["QuorateAllMembersDown"]),
        (
            vec![(of("quorate_term", 1, ""), "0+1x200")],
            &["QuorateLeaderFlapping"],
        ),
        (
            vec![
                (of("quorate_disk_free_bytes", 1, ""), yes),
                (of("quorate_disk_size_bytes", 1, ""), "99x200"),
            ],
            &["QuorateDiskFillsUp"],
        ),
        (
            vec![
                (of("quorate_certificate_not_before_timestamp_seconds", 1, ""), no),
                (
                    of("quorate_certificate_not_after_timestamp_seconds", 1, ""),
                    "5800x200",
                ),
            ],
            &["QuorateCertificateEnds"],
        ),
        (
            vec![(of("quorate_cache_connected", 3, ""), no)],
            &["QuorateCacheDisconnected"],
        ),
        (
            vec![(of("quorate_cache_without_room", 3, ""), yes)],
            &["QuorateCacheTooSmall"],
        ),
    ];
    (healthy.concat(), cases)
}

#[test]
fn each_alert_for_machines_fires_on_what_it_names() {
    let (healthy, cases) = machine_cases();
    let (mut rules, mut text) = (alerts::of_package().unwrap(), promtool_head());
    for (number, (changed, firing)) in cases.iter().enumerate() {
        let series = healthy.iter().chain(changed);
        let series = series.map(|(name, values)| (name.clone(), (*values).to_owned()));
        add_series(&mut text, &format!("case {number}"), &series.collect());
        add_expected(&mut text, "95m", firing);
    }
    promtool_agrees(&rules, &text).unwrap();
    let fired: BTreeSet<_> = cases.iter().flat_map(|(_, firing)| *firing).copied().collect();
    assert_eq!(names(&mut rules), fired);
}

/// The words of a text that look like metrics of ours, without the suffixes that Prometheus adds.
fn metrics(text: &str) -> BTreeSet<String> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("quorate_"))
        .map(|word| word.trim_end_matches("_bucket").to_owned())
        .collect()
}

/// Whether some source registers the metric. The services put their prefix before each name.
fn is_registered(metric: &str, sources: &str) -> bool {
    let prefixes = ["quorate_tftp_", "quorate_kv_", "quorate_adc_"];
    let mut short = prefixes.iter().filter_map(|prefix| metric.strip_prefix(prefix));
    let short = short.next().unwrap_or(metric);
    sources.contains(&format!("\"{metric}\"")) || sources.contains(&format!("\"{short}\""))
}

fn sources(dir: &Path, text: &mut String) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            sources(&path, text)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            *text +=
                &std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        }
    }
    Ok(())
}

#[test]
fn alerts_and_dashboards_speak_of_metrics_that_exist() {
    let mut code = String::new();
    for folder in ["node-agent", "operator"] {
        sources(&source_root().join(folder), &mut code).unwrap();
    }
    let mut spoken = 0;
    let dashboards = std::fs::read_dir(chart().join("files/dashboards")).unwrap();
    let mut files: Vec<_> = dashboards.map(|entry| entry.unwrap().path()).collect();
    files.push(chart().join("files/alerts.yaml"));
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let file = file.display();
        for metric in metrics(&text) {
            assert!(
                is_registered(&metric, &code),
                "{file} speaks of {metric}, which nothing registers"
            );
            spoken += 1;
        }
    }
    assert!(spoken > 20, "only {spoken} metrics were found");
}
