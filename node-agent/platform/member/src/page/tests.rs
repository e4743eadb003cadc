use operator_api::admin::{GroupMember, MemberDetail, ProcessUse};
use operator_api::{Role, ServiceKind};
use replication::{EntrySummary, NodeStatus};
use serde_json::json;
use tokio::time::Instant;

use super::*;

/// A section like that of the key-value store.
pub(super) const STORE: Section = Section {
    list: "Store",
    measures: &[
        Measure {
            title: "Requests",
            unit: Unit::PerSecond,
            source: Source::Rate("quorate_kv_requests_total"),
        },
        Measure {
            title: "Time for a put, mean",
            unit: Unit::Seconds,
            source: Source::Mean("quorate_kv_request_seconds", "set"),
        },
        Measure {
            title: "Stored",
            unit: Unit::Bytes,
            source: Source::Present("quorate_kv_storage_bytes"),
        },
    ],
    counted: &[
        counted("quorate_kv_requests_total", "refused", "request refused"),
        counted(
            "quorate_kv_requests_total",
            "timeout",
            "request timed out: no quorum",
        ),
        counted(
            "quorate_kv_requests_total",
            "unknown",
            "request whose outcome is not known",
        ),
        counted(
            "quorate_kv_requests_total",
            "remembered",
            "offline write queued until there is a quorum",
        ),
    ],
};

const EVIL: &str = "<script>alert('x')</script>\"&\u{202e}";

fn status(detail: serde_json::Value) -> MemberStatus {
    let member = |node_id, matched_index| GroupMember {
        node_id,
        name: format!("tftp-{node_id}"),
        peer_address: format!("127.0.0.1:740{node_id}"),
        admin_address: format!("127.0.0.1:940{node_id}"),
        voter: node_id < 3,
        matched_index,
        away: None,
    };
    MemberStatus {
        service: ServiceKind::Tftp,
        name: "tftp-1".to_owned(),
        node_id: Some(1),
        pid: Some(4711),
        role: Role::Leader,
        term: 7,
        commit_index: 1230,
        applied_index: 1229,
        client_address: "127.0.0.1:6969".to_owned(),
        admin_address: "127.0.0.1:9401".to_owned(),
        detail: Some(MemberDetail {
            verdict: None,
            config: None,
            witness: false,
            version: String::new(),
            commit: None,
            group_id: Some("6f1c0c2e-7a53-4f0e-9d7e-0a6f7d0f1b11".to_owned()),
            leader_id: Some(1),
            serving: true,
            leading: None,
            ready: true,
            first_log_index: 1001,
            last_log_index: 1234,
            snapshot_index: 1000,
            members: vec![member(1, Some(1234)), member(2, Some(1232)), member(3, Some(4))],
            alarm: None,
            peer_certificates: None,
            succession: None,
            process: Some(ProcessUse {
                up_seconds: 7300,
                memory_bytes: 64 << 20,
            }),
            neighbours: None,
            service_detail: detail,
        }),
    }
}

fn transfers() -> serde_json::Value {
    json!([
        {"peer": "192.0.2.7:50123", "file": "boot/vmlinuz", "position": 1_234_567, "size": 9_000_000, "blockSize": 1468},
        {"peer": "[2001:db8::9]:2070", "file": "phones/SEP0123.cnf.xml", "position": 512, "size": 20_000, "blockSize": 512},
    ])
}

/// The page of a member that has just started and has no responses from the others.
fn html(status: &MemberStatus) -> String {
    html_with(status, &BTreeMap::new(), &[])
}

fn html_with(status: &MemberStatus, responses: &BTreeMap<NodeId, PeerStatus>, log: &[RecentEntry]) -> String {
    const TRANSFERS: Section = Section {
        list: "Running transfers",
        ..Section::PLAIN
    };
    let section = if status.service == ServiceKind::Kv {
        &STORE
    } else {
        &TRANSFERS
    };
    let history = History::new(section);
    let shown = PageData {
        section,
        parts: Some(&Parts::default()),
        version: "0.1.0",
        status,
        responses,
        log: Ok(log),
        history: &history.kept(),
        now: Now {
            uptime: Duration::from_secs(1000),
            unix_ms: 1_766_181_784_000,
        },
    };
    shown.html("n")
}

fn entry(index: u64, what: &str, names: &str) -> RecentEntry {
    RecentEntry {
        index,
        term: 7,
        unix_ms: Some(1_766_181_604_000),
        words: EntrySummary {
            what: what.to_owned().into(),
            names: names.to_owned(),
        },
    }
}

#[test]
fn everything_from_outside_is_escaped() {
    let mut evil = status(json!([{ EVIL: EVIL, "n": 1 }]));
    evil.name = EVIL.to_owned();
    evil.client_address = EVIL.to_owned();
    let detail = evil.detail.as_mut().unwrap();
    detail.alarm = Some(EVIL.to_owned());
    detail.group_id = Some(EVIL.to_owned());
    for member in &mut detail.members {
        member.name = EVIL.to_owned();
        member.admin_address = "\" onclick=\"x".to_owned();
        member.peer_address = EVIL.to_owned();
        member.away = Some(operator_api::admin::Away {
            seconds: 3,
            reason: EVIL.to_owned(),
        });
    }
    let object = status(json!({ EVIL: EVIL, "rows": [{ "a": EVIL }, EVIL], "nested": { "b": EVIL } }));
    let responses = BTreeMap::from([(2, PeerStatus::Status(Box::new(evil.clone())))]);
    let log = vec![entry(1234, EVIL, EVIL)];
    let mut history = String::new();
    let started = NodeStatus {
        alarm: Some(EVIL.to_owned()),
        ..NodeStatus::default()
    };
    let kept = History::new(&Section::PLAIN);
    kept.kept().events.look(Duration::ZERO, &started);
    kept.kept().events.write(&mut history, Now::read()).unwrap();
    assert!(!history.contains("<script"), "{history}");
    for page in [html_with(&evil, &responses, &log), html(&object)] {
        assert_eq!(page.matches("<script").count(), 1, "only its own: {page}");
        assert!(!page.contains("\" onclick"), "{page}");
        assert!(!page.contains('\u{202e}'), "{page}");
        assert!(
            page.contains("&lt;script&gt;alert(&#39;x&#39;)&lt;/script&gt;&quot;&amp;\\u{"),
            "{page}"
        );
    }
}

#[test]
fn page_shows_role_positions_members_and_transfers() {
    let log = vec![
        entry(1234, "file stored", "boot/a"),
        entry(1230, "file removed", "boot/b"),
    ];
    let responses = BTreeMap::from([(2, PeerStatus::Unreachable(Instant::now()))]);
    let page = html_with(&status(transfers()), &responses, &log);
    for part in [
        "<span class=\"role leader\">leader</span>",
        "The group is degraded: tftp-1 leads, and one more failure or restart stops the group.",
        "<dt>committed</dt><dd>1,230</dd>",
        "<dt>snapshot at</dt><dd>1,000</dd>",
        "<a href=\"http://127.0.0.1:9402/\">tftp-2</a>",
        ">voter</span></td><td class=\"wide bad\">no response for at least 0 s</td><td class=\"number\">2</td>",
        ">learner</span></td><td class=\"wide bad\">no response</td><td class=\"number\">1,230</td>",
        "<td class=\"number\">2 h</td><td class=\"number\">64 MiB</td>",
        "<td>3 min ago</td><td class=\"wide\">file stored <b>boot/a</b> <span class=\"soft\">(not committed yet)</span></td>",
        "file removed <b>boot/b</b></td>",
        "<h2>Running transfers <span class=\"soft\">(2)</span></h2>",
        "<th class=\"number\">block size</th>",
        "<td>boot/vmlinuz</td>",
    ] {
        assert!(page.contains(part), "{part} is missing in\n{page}");
    }
}

#[test]
fn long_lists_are_cut_with_a_word() {
    let rows: Vec<_> = (0..205).map(|row| json!({ "row": row })).collect();
    let page = html(&status(json!(rows)));
    assert!(page.contains("and 5 more"), "{page}");
    assert!(!page.contains("<td class=\"number\">200</td>"), "{page}");
}

#[test]
fn member_without_a_group_has_a_page() {
    let mut alone = status(json!([]));
    alone.node_id = None;
    alone.role = Role::Learner;
    let detail = alone.detail.as_mut().unwrap();
    (detail.members, detail.leader_id, detail.group_id) = (Vec::new(), None, None);
    let page = html(&alone);
    assert!(page.contains("has not joined a group yet"), "{page}");
    assert!(
        page.contains("<span class=\"role learner\">learner</span>"),
        "{page}"
    );
}

#[test]
fn store_is_told_in_sizes_with_its_journals_and_keys() {
    let mut store = status(json!({
        "bytes": 64 << 20, "quotaBytes": 256 << 20, "keys": 12345, "outboxAlarm": null,
        "journalTail": [{ "journal": "diary", "entry": 1, "unixMs": 1_766_181_604_000_u64, "says": "dear" }],
    }));
    store.service = ServiceKind::Kv;
    let open = html_with(&store, &BTreeMap::new(), &[entry(1, "put", "greeting")]);
    for part in [
        "<dt>used</dt><dd>64 MiB of 256 MiB ",
        "<dt>keys</dt><dd>12,345</dd>",
        "<td>diary</td><td>dear</td><td>3 min ago</td><td class=\"number\">1</td>",
        "put <b>greeting</b>",
    ] {
        assert!(open.contains(part), "{part} is missing in\n{open}");
    }
    assert!(
        !open.contains("outbox alarm"),
        "what is absent is not shown: {open}"
    );
}
