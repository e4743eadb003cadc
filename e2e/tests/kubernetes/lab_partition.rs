//! A key-value store during a network partition: the old leader returns nothing that claims to be consistent, and a
//! lone member serves everything that needs no quorum.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use e2e::clock::now;
use e2e::eventually;
use e2e::kubernetes::faults::{CutNode, PausedPod};
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, condition};
use serde_json::{Value, json};

const SETTINGS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec: {access: Open, replicas: 3, timing: Edge}
"#;

/// A curl command that prints the JSON response on its last line, or null if there was none.
const CURL: [&str; 5] = ["curl", "-sS", "--max-time", "8", "--connect-timeout"];

const URL: &str = "http://settings:2390/v1/kv/colour";

/// The leader's port, and the port that every member serves.
const PORTS: [u16; 2] = [2390, 2391];

/// Sets the key from a pod through the Service, retrying until it succeeds.
fn set_through_the_service(pod: &ClientPod<'_>, value: &str) {
    ask_the_service(pod, &["-X", "PUT", "-d", value]);
}

/// Reads the key from a pod through the Service.
fn get_through_the_service(pod: &ClientPod<'_>) -> Value {
    ask_the_service(pod, &[])["value"].clone()
}

fn ask_the_service(pod: &ClientPod<'_>, arguments: &[&str]) -> Value {
    eventually("the Service responds", DEADLINE, || {
        let command = [&CURL[..], &["2"], arguments, &[URL]].concat();
        let answer = read(&pod.run(&command)?);
        anyhow::ensure!(answer["valid"] == true && answer["timeout"] == false, "{answer}");
        Ok(answer)
    })
    .unwrap()
}

fn read(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or(Value::Null)
}

/// Whether a response says that nothing was read and nothing will be done. Reporting a key as absent would be a claim
/// too.
fn claims_nothing(answer: &Value) -> bool {
    let is_refused = answer["error"].is_string();
    answer["valid"] == false && answer["value"] == "" && (answer["timeout"] == true || is_refused)
}

#[test]
fn cut_off_leader_claims_nothing_and_its_late_write_is_refused() -> anyhow::Result<()> {
    ClusterTest::exclusive("deposed").run(|space, _operator| {
        let cluster = space.cluster();
        let settings = KvCluster::apply(space, "settings", SETTINGS)?;
        settings.await_settled()?;

        let leader = settings.leader()?;
        let told = paused_member_is_named(space, &settings, &leader);
        println!("a paused member: {told}");
        let (uid, address) = (settings.uid(&leader)?, settings.address_of(&leader)?);
        let node = settings.node_of(&leader)?;
        let elsewhere = cluster.nodes()?.into_iter().find(|other| *other != node).unwrap();
        let client = ClientPod::start(space, "client", Some(&elsewhere))?;
        set_through_the_service(&client, "red");
        let token = space.token_of(&leader)?;
        let before = space.get("endpointslice", settings.slice())?;

        let cut = CutNode::cut(cluster, &node)?;
        settings.await_leader_after(&uid)?;
        println!(
            "a leader cut off: {}",
            is_reported_unreachable(&settings, &leader)
        );
        set_through_the_service(&client, "blue");

        for port in PORTS {
            let url = format!("http://{address}:{port}/v1/kv/colour?timeoutMs=1500");
            for request in [vec![], vec!["-X", "PUT", "-d", "green"], vec!["-X", "DELETE"]] {
                let command = [&CURL[..], &["2"], &request, &[url.as_str()]].concat();
                match cluster.on_node(&node, &command).map(|text| read(&text)) {
                    // No response is acceptable too: the member may keep its port open without responding.
                    Err(_) | Ok(Value::Null) => {}
                    Ok(answer) => assert!(
                        claims_nothing(&answer),
                        "{request:?} at the port {port} of a leader without a quorum: {answer}"
                    ),
                }
            }
        }
        // The member is otherwise healthy, and serves requests that need no quorum.
        let url_here = format!("http://{address}:{}/v1/kv/colour?consistent=false", PORTS[1]);
        let command = [&CURL[..], &["2", url_here.as_str()]].concat();
        let answer = read(&cluster.on_node(&node, &command)?);
        assert!(answer["valid"] == true && answer["value"] == "red", "{answer}");

        late_write_is_refused(space, &settings, &token, &before);

        cut.heal(DEADLINE)?;
        settings.await_settled()?;
        // A write that returned `timeout` never takes effect.
        assert_eq!(get_through_the_service(&client), "blue");
        Ok(())
    })
}

/// Pauses a follower until the resource reports it. Returns the message and the time that this took.
fn paused_member_is_named(space: &Namespace<'_>, settings: &KvCluster<'_>, leader: &str) -> String {
    let pods = settings.pods().unwrap();
    let mut names = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
    let other = names.find(|name| *name != leader).unwrap();
    let paused = PausedPod::pause(space, other).unwrap();
    let told = is_reported_unreachable(settings, other);
    drop(paused);
    eventually("the resumed member is reachable again", DEADLINE, || {
        let group = settings.get()?;
        let degraded = condition(&group, "Degraded")?;
        anyhow::ensure!(degraded["status"] == "False", "{degraded}");
        Ok(())
    })
    .unwrap();
    told
}

fn is_reported_unreachable(settings: &KvCluster<'_>, member: &str) -> String {
    let began = now();
    let told = settings
        .await_reason("Degraded", "MemberSilent", DEADLINE)
        .unwrap();
    assert!(told.contains(member), "{told}");
    format!("{told}, after {:?}", began.elapsed())
}

/// Checks that the API server rejects the old leader's writes to the EndpointSlice: one based on a stale read, and one
/// made after reading the slice again.
fn late_write_is_refused(space: &Namespace<'_>, settings: &KvCluster<'_>, token: &str, before: &Value) {
    let now = space.get("endpointslice", settings.slice()).unwrap();
    let error = space.replace_as(token, before).unwrap_err();
    assert!(format!("{error:#}").contains("has been modified"), "{error:#}");
    let mut late = before.clone();
    late["metadata"]["resourceVersion"] = now["metadata"]["resourceVersion"].clone();
    let error = format!("{:#}", space.replace_as(token, &late).unwrap_err());
    assert!(error.contains("the leader epoch may not fall"), "{error}");
    let after = space.get("endpointslice", settings.slice()).unwrap();
    assert_eq!(after["endpoints"], now["endpoints"]);
}

#[test]
fn one_member_alone_answers_what_needs_no_quorum() -> anyhow::Result<()> {
    ClusterTest::exclusive("alone").run(|space, _operator| {
        let cluster = space.cluster();
        let settings = KvCluster::apply(space, "settings", SETTINGS)?;
        settings.await_settled()?;

        // The harder case: the surviving member is a follower.
        let leader_node = settings.leader_node()?;
        let nodes = cluster.nodes()?;
        let left = nodes.iter().find(|node| **node != leader_node).unwrap();
        let client = ClientPod::start(space, "client", Some(left))?;
        set_through_the_service(&client, "red");
        let all_members = space.get("service", "settings-read")?["spec"]["clusterIP"].clone();
        let all_members = format!("http://{}:2390/v1/kv/colour", all_members.as_str().unwrap());

        let cuts: Vec<_> = nodes
            .iter()
            .filter(|node| *node != left)
            .map(|node| CutNode::cut(cluster, node).unwrap())
            .collect();
        // Until Kubernetes notices the partition, two of three connections fail, so clients retry.
        let ask = |arguments: &[&str]| {
            eventually("the last member responds", DEADLINE, || {
                let command = [&CURL[..], &["0.3"], arguments].concat();
                let answer = read(&client.run(&command)?);
                anyhow::ensure!(answer.is_object(), "no answer");
                Ok(answer)
            })
            .unwrap()
        };
        let answer = ask(&[&format!("{all_members}?consistent=false")]);
        assert!(answer["valid"] == true && answer["value"] == "red", "{answer}");
        let answer = ask(&[
            "-X",
            "PUT",
            "-d",
            "green",
            &format!("{all_members}?consistent=false"),
        ]);
        assert!(
            answer["remembered"] == true && answer["timeout"] == true,
            "{answer}"
        );
        let answer = ask(&[&format!("{all_members}?consistent=false")]);
        assert_eq!(answer["value"], json!("green"), "{answer}");
        let answer = ask(&[&format!("{all_members}?timeoutMs=500")]);
        assert!(answer["valid"] == false && answer["timeout"] == true, "{answer}");

        for cut in cuts {
            cut.heal(DEADLINE)?;
        }
        settings.await_settled()?;
        eventually("the queued write is committed", DEADLINE, || {
            let value = get_through_the_service(&client);
            anyhow::ensure!(value == "green", "{value}");
            Ok(())
        })?;
        Ok(())
    })
}
