//! The sample KvCluster: writes from inside and outside the pod network, and failover under load.

use std::process::Command;

use anyhow::ensure;
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{
    ADMIN_PORT, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, end_and_check,
};
use e2e::kv::faults::await_answers;
use e2e::{eventually, program::stock};
use serde_json::json;

/// One of the sample manifests that ship with the product.
const SAMPLE: &str = include_str!("../../../crds/samples/kvcluster-open.yaml");

/// Number of responses to wait for between two steps.
const SOME: u64 = 60;

fn took(text: &str) -> anyhow::Result<serde_json::Value> {
    let answer: serde_json::Value = serde_json::from_str(text)?;
    ensure!(answer["valid"] == true && answer["timeout"] == false, "{answer}");
    Ok(answer)
}

fn says(text: &str, wanted: &str) -> anyhow::Result<()> {
    let answer = took(text)?;
    ensure!(answer["value"] == wanted, "{answer} instead of {wanted}");
    Ok(())
}

fn curl(arguments: &[&str]) -> anyhow::Result<String> {
    let mut curl = Command::new(stock("curl", "curl")?);
    curl.args(["-sS", "--noproxy", "*", "--max-time", "20"])
        .args(arguments);
    let output = curl.output()?;
    ensure!(output.status.success(), "curl {arguments:?}: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn sample_becomes_ready_and_its_leader_is_killed_under_load() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "kv-sample").unwrap();
    let operator = Operator::start(&space).unwrap();
    let settings = KvCluster::apply(&space, "settings", SAMPLE).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    let inside = |arguments: &[&str]| client.run(&[&["curl", "-sS", "--max-time", "20"], arguments].concat());

    let url = "http://settings:2390/v1/kv/colour?blocking=true";
    // With the sample's timers, a busy machine has an occasional election.
    let set = || took(&inside(&["-X", "PUT", "-d", "red", url])?);
    eventually("a pod sets a key", DEADLINE, set).unwrap();
    eventually("a pod reads it", DEADLINE, || says(&inside(&[url])?, "red")).unwrap();
    // The Service is opened to clients outside the cluster while the group runs.
    settings
        .change(&json!({"service": {"type": "NodePort"}}))
        .unwrap();
    settings.await_ready().unwrap();
    let entries = eventually("there is a node port", DEADLINE, || settings.node_ports()).unwrap();
    for (number, entry) in entries.iter().enumerate() {
        let url = format!("http://{entry}/v1/kv/colour?blocking=true");
        let value = format!("red {number}");
        let set = || took(&curl(&["-X", "PUT", "-d", &value, &url])?);
        eventually("the node port responds", DEADLINE, set).unwrap();
        eventually("and shows what was set", DEADLINE, || {
            says(&curl(&[&url])?, &value)
        })
        .unwrap();
    }

    let load = settings.load().unwrap();
    await_answers(&load.load, SOME).unwrap();
    for round in 0..3 {
        settings.await_settled().unwrap();
        let leader = settings.leader().unwrap();
        let uid = settings.uid(&leader).unwrap();
        kill_pod(&space, &leader).unwrap();
        settings.await_leader_after(&uid).unwrap();
        await_answers(&load.load, SOME).unwrap();
        println!("kill {round}: {} answers", load.load.answered());
    }
    drop(operator);
    let leader = settings.leader().unwrap();
    let uid = settings.uid(&leader).unwrap();
    kill_pod(&space, &leader).unwrap();
    settings.await_leader_after(&uid).unwrap();
    await_answers(&load.load, SOME).unwrap();
    let checked = end_and_check(load).unwrap();
    println!("{checked:?}");
    let last = format!("red {}", entries.len() - 1);
    eventually("the key is as it was", DEADLINE, || says(&inside(&[url])?, &last)).unwrap();
}

/// The operator deletes a leader's pod as soon as another member leads, which may be before the EndpointSlice names the
/// new leader.
#[test]
fn former_leader_answers_for_as_long_as_the_slice_names_it() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "kv-late").unwrap();
    let operator = Operator::start(&space).unwrap();
    let spec = json!({"timing": "Edge", "drainSeconds": 120});
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "settings"}, "spec": spec,
    });
    let store = KvCluster::apply(&space, "settings", &manifest.to_string()).unwrap();
    store.await_settled().unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    let (former, token) = (store.leader().unwrap(), store.token().unwrap());

    // From here on, nothing updates the EndpointSlice.
    drop(operator);
    space.kubectl(&["delete", "rolebinding", "--all"]).unwrap();
    let pod = space.get("pod", &former).unwrap();
    let account = pod["spec"]["serviceAccountName"].as_str().unwrap();
    let user = format!("system:serviceaccount:{}:{account}", space.name());
    let slice = format!("endpointslices/{}", store.slice());
    eventually("members may not write the slice", DEADLINE, || {
        // `kubectl auth can-i` fails if the action is denied.
        let allowed = space.kubectl(&["auth", "can-i", "update", &slice, "--as", &user]);
        ensure!(allowed.is_err(), "they may");
        Ok(())
    })
    .unwrap();
    let admin = format!("{}:{ADMIN_PORT}", store.address_of(&former).unwrap());
    store.hand_over(&admin, &token).unwrap();
    space
        .kubectl(&["delete", "pod", &former, "--wait=false"])
        .unwrap();

    // Write for eight seconds, by which time a member that no slice names would have exited.
    let writes =
        "curl -sS --fail --fail-early --rate 10/s -X PUT -d 1 'http://settings:2390/v1/kv/key[1-80]'";
    let written = client.run(&["sh", "-c", writes]);
    assert_eq!(store.leader().unwrap(), former, "the slice has changed");
    kill_pod(&space, &former).unwrap();
    written.unwrap();
}
