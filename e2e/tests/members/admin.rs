//! The admin port: health, metrics, the status page, and that changes require the token.

use e2e::clock::DEADLINE;
use e2e::{Group, eventually};
use operator_api::MemberStatus;
use reqwest::Method;

#[test]
fn health_and_readiness_are_reported() -> anyhow::Result<()> {
    let group = Group::start()?;
    for index in 0..3 {
        for path in ["/healthz", "/readyz"] {
            let reply = group.admin().get(group.admin_port(index), path, "*/*")?;
            assert_eq!(reply.status, 200, "member {index}, {path}: {}", reply.body);
        }
    }
    Ok(())
}

#[test]
fn metrics_are_in_the_text_format_of_prometheus() -> anyhow::Result<()> {
    let group = Group::start()?;
    let reply = group.admin().get(group.admin_port(0), "/metrics", "text/plain")?;
    assert!(
        reply.content_type.starts_with("text/plain"),
        "{}",
        reply.content_type
    );
    let mut samples = 0;
    for line in reply.body.lines().filter(|line| !line.is_empty()) {
        // Process metrics have the names that Prometheus' own client libraries give them.
        let known = |name: &str| name.starts_with("quorate_") || name.starts_with("process_");
        if let Some(comment) = line.strip_prefix("# ") {
            assert!(comment.split(' ').nth(1).is_some_and(known), "{line}");
            continue;
        }
        let (name, value) = line.rsplit_once(' ').unwrap();
        assert!(known(name), "{line}");
        assert!(value.parse::<f64>().is_ok(), "{line}");
        samples += 1;
    }
    assert!(samples > 5, "{}", reply.body);
    Ok(())
}

#[test]
fn status_page_is_served_to_browsers_and_to_scripts() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("image.bin", b"content")?;
    for index in 0..3 {
        let port = group.admin_port(index);
        let status = group.admin().status(port)?;
        let page = group
            .admin()
            .get(port, "/", "text/html,application/xhtml+xml,*/*;q=0.8")?;
        assert_eq!(page.status, 200);
        assert!(
            page.content_type.starts_with("text/html"),
            "{}",
            page.content_type
        );
        let leader = group.leader()?.name;
        for expected in [
            &status.name,
            &leader,
            &status.role.to_string(),
            &"</html>".to_owned(),
        ] {
            assert!(
                page.body.contains(expected),
                "{expected} is missing in {}",
                page.body
            );
        }
        let json = group.admin().get(port, "/", "application/json")?;
        let same: MemberStatus = serde_json::from_str(&json.body)?;
        assert_eq!((same.name, same.node_id), (status.name, status.node_id));
    }
    Ok(())
}

/// Waits until the page of member `index` names the leader, shows all members as reachable, and contains the text that
/// `more` builds from the leader's status.
fn page_shows(group: &Group, index: u16, more: impl Fn(&MemberStatus) -> String) -> anyhow::Result<()> {
    let look = || {
        let leader = group.leader()?;
        let page = group.admin().get(group.admin_port(index), "/", "text/html")?;
        let leads = format!(
            "healthy: {} leads, and the group survives 1 failure.",
            leader.name
        );
        for part in [leads, more(&leader)] {
            anyhow::ensure!(page.body.contains(&part), "{part} is missing in {}", page.body);
        }
        Ok(())
    };
    eventually("the status page shows the group", DEADLINE, look)
}

#[test]
fn status_page_of_every_member_shows_the_whole_group() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("image.bin", b"content")?;
    for index in 0..3 {
        page_shows(&group, index, |_| "file stored <b>image.bin</b>".to_owned())?;
    }
    let lost = group.kill_leader()?;
    group.all_ready()?;
    for index in 0..3 {
        // The killed member has restarted, which cleared its list of events.
        if group.admin().status(group.admin_port(index))?.name != lost.name {
            page_shows(&group, index, |leader| {
                format!("{} leads, in term {}", leader.name, leader.term)
            })?;
        }
    }
    Ok(())
}

#[test]
fn nothing_changes_without_the_token() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("image.bin", b"content")?;
    let before = group.leader()?;
    for index in 0..3 {
        for (method, path) in [
            (Method::DELETE, "/v1/files/image.bin"),
            (Method::PUT, "/v1/files/image.bin"),
            (Method::POST, "/v1/membership/transfer"),
            (Method::POST, "/v1/membership/remove"),
            (Method::POST, "/v1/membership/initialize"),
        ] {
            let port = group.admin_port(index);
            let reply = group
                .admin()
                .request(method.clone(), port, path, "application/json")?;
            assert!(
                matches!(reply.status, 401 | 403),
                "{method} {path}: {} {}",
                reply.status,
                reply.body
            );
        }
    }
    assert_eq!(group.get("image.bin")?, b"content");
    assert_eq!(group.leader()?.node_id, before.node_id);
    Ok(())
}
