//! A changed rule, token or message of the day takes effect under load, and replaces no pod.

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::now;
use e2e::kubernetes::{
    AdcHub, ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, Operator, RequestLoop, Resource,
    TftpCluster, image, manifest,
};
use e2e::{AdcUser, Site as _, eventually};
use serde_json::{Value, json};

use super::kv_access::keep;

/// Makes a change, and waits until all members run it. Fails if a pod was replaced or restarted.
pub(super) fn live(
    resource: &Resource<'_>,
    change: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    resource.await_settled()?;
    let processes = || {
        let of_pod = |pod: &Value| {
            (
                pod["metadata"]["uid"].clone(),
                pod["status"]["containerStatuses"][0]["restartCount"].clone(),
            )
        };
        anyhow::Ok(Vec::from_iter(resource.pods()?.iter().map(of_pod)))
    };
    let addresses = (0..3).map(|ordinal| resource.address_of(&format!("{}-{ordinal}", resource.name())));
    let (addresses, before, admin) = (
        addresses.collect::<anyhow::Result<Vec<_>>>()?,
        processes()?,
        e2e::Admin::new()?,
    );
    let version = |address: &String| {
        let detail = admin
            .status_at(&format!("{address}:9400"))?
            .detail
            .context("no detail")?;
        anyhow::Ok(detail.config.context("no configuration")?.version)
    };
    let former = version(&addresses[0])?;
    change()?;
    let changed = now();
    eventually("all members run the new version", DEADLINE, || {
        addresses.iter().try_for_each(|address| {
            ensure!(version(address)? > former, "{address} has version {former}");
            Ok(())
        })
    })?;
    eprintln!(
        "{}: in force on all members {:?} after kubectl returned",
        resource.name(),
        changed.elapsed()
    );
    resource.await_settled()?;
    resource.await_reason("Healthy", "Healthy", DEADLINE)?;
    ensure!(processes()? == before, "a pod was replaced or restarted");
    Ok(())
}

#[test]
fn rule_token_and_message_of_the_day_change_without_new_pods() -> anyhow::Result<()> {
    ClusterTest::shared("live-config").run_without_operator(|space| {
        let options = ["--agent-image", &image("agent")?, "--watch-secrets"];
        let _operator = Operator::start_with(space, &options)?;
        let client = ClientPod::start(space, "client", None)?;
        rule_changes(space, &client)?;
        token_changes(space, &client)?;
        message_changes(space)
    })
}

fn rule_changes(space: &Namespace<'_>, client: &ClientPod<'_>) -> anyhow::Result<()> {
    let boot = manifest("TftpCluster", "boot", &json!({"timing": "Edge"}));
    let boot = TftpCluster::apply(space, "boot", &boot)?;
    boot.put("menu", b"menu")?;
    client.fetch("tftp://boot/menu", b"menu", DEADLINE)?;
    let load = RequestLoop::start(
        client,
        "fetch",
        "curl -sS --max-time 60 -o /tmp/got tftp://boot/menu",
    )?;
    load.await_more(5)?;
    live(&boot, || {
        boot.change(
            &json!({"names": [{"pattern": "^default$", "to": ["menu"]}], "limits": {"sessionsMax": 5000}}),
        )
    })?;
    load.await_more(5)?;
    load.finish()?;
    client.fetch("tftp://boot/default", b"menu", DEADLINE)?;

    // A new pod starts from the ConfigMap without the rule, and gets it from the log.
    let leader = boot.leader()?;
    let follower = if leader == "boot-0" { "boot-1" } else { "boot-0" };
    space.kubectl(&["delete", "pod", follower])?;
    eventually("the new pod has the rule", DEADLINE, || {
        let config = boot.status_of(follower)?.detail.and_then(|detail| detail.config);
        ensure!(config.is_some_and(|config| config.version > 0));
        Ok(())
    })
}

fn token_changes(space: &Namespace<'_>, client: &ClientPod<'_>) -> anyhow::Result<()> {
    let allow = |other: &str| {
        let tokens = ["kept", other].map(
            |name| json!({"name": name, "token": format!("{name}-0123456789abcdef"), "access": "write"}),
        );
        keep(
            space,
            "access",
            &json!({"tokens.json": json!({"tokens": tokens}).to_string()}),
        );
        Ok(())
    };
    let put = |name: &str| {
        format!(
            "curl -fsS --max-time 20 -H 'Authorization: Bearer {name}-0123456789abcdef' -X PUT -d x 'http://store:2390/v1/kv/key?blocking=true'"
        )
    };
    allow("old")?;
    let spec = json!({"timing": "Edge", "tokens": {"secretRef": {"name": "access"}}});
    let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
    eventually("the store takes the token", DEADLINE, || {
        client.run(&["sh", "-c", &put("old")])
    })?;
    let load = RequestLoop::start(client, "put", &put("kept"))?;
    load.await_more(5)?;
    live(&store, || allow("new"))?;
    // The mounted copies still have the old token, and must not come into force.
    space.kubectl(&["delete", "secret", "access"])?;
    eventually("the status names the Secret", DEADLINE, || {
        let status = space.kubectl(&["get", "kvcluster", "store", "-o", "jsonpath={.status.conditions}"])?;
        ensure!(status.contains("the Secret access or its key"), "{status}");
        Ok(())
    })?;
    client.run(&["sh", "-c", &put("new")])?;
    let refusal = client
        .run(&["sh", "-c", &put("old")])
        .err()
        .context("the old token still works")?;
    ensure!(format!("{refusal:#}").contains("401"), "{refusal:#}");
    load.await_more(5)?;
    load.finish().map(drop)
}

fn message_changes(space: &Namespace<'_>) -> anyhow::Result<()> {
    let hub = AdcHub::apply(
        space,
        "hub",
        &manifest("AdcHub", "hub", &json!({"timing": "Edge"})),
    )?;
    let log_in = |nick, member| AdcUser::log_in_at(hub.member_address(member)?, &AdcIdentity::new(nick));
    hub.await_settled()?;
    let mut early = log_in("early", 1)?;
    live(&hub, || hub.change(&json!({"hub": {"motd": "fresh-news"}})))?;
    let mut late = log_in("late", 2)?;
    late.expect("the message of the day", |line| line.contains("fresh-news"))?;
    late.say("hello")?;
    early.expect("the chat", |line| line.contains("hello")).map(drop)
}
