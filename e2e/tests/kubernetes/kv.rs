//! The sample KvCluster: writes from inside and outside the pod network, and failover under load.

use anyhow::ensure;
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{ADMIN_PORT, ClientPod, ClusterTest, DEADLINE, KvCluster, end_and_check, manifest};
use e2e::kv::faults::await_answers;
use e2e::{curl, eventually, stranger};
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

#[test]
fn sample_becomes_ready_and_its_leader_is_killed_under_load() -> anyhow::Result<()> {
    ClusterTest::shared("kv-sample").run(|space, operator| {
        let settings = KvCluster::apply(space, "settings", SAMPLE)?;
        let client = ClientPod::start(space, "client", None)?;
        let inside =
            |arguments: &[&str]| client.run(&[&["curl", "-sS", "--max-time", "20"], arguments].concat());

        let url = "http://settings:2390/v1/kv/colour?blocking=true";
        // With the sample's timers, a busy machine has an occasional election.
        client.key("settings", "colour", Some("red"))?;
        eventually("a pod reads it", DEADLINE, || says(&inside(&[url])?, "red"))?;
        // The Service is opened to clients outside the cluster while the group runs.
        settings.change(&json!({"service": {"type": "NodePort"}}))?;
        settings.await_ready()?;
        let entries = eventually("there is a node port", DEADLINE, || settings.node_ports())?;
        for (number, entry) in entries.iter().enumerate() {
            let key = curl(format!("http://{entry}/v1/kv/colour?blocking=true")).args(["--max-time", "20"]);
            let value = format!("red {number}");
            let set = || took(&key.clone().put(&value).text()?);
            eventually("the node port responds", DEADLINE, set)?;
            eventually("and shows what was set", DEADLINE, || says(&key.text()?, &value))?;
        }

        let load = settings.load()?;
        await_answers(&load.load, SOME)?;
        for round in 0..3 {
            settings.await_settled()?;
            settings.kill_leader()?;
            await_answers(&load.load, SOME)?;
            println!("kill {round}: {} answers", load.load.answered());
        }
        drop(operator);
        settings.kill_leader()?;
        await_answers(&load.load, SOME)?;
        let checked = end_and_check(load)?;
        println!("{checked:?}");
        let last = format!("red {}", entries.len() - 1);
        eventually("the key is as it was", DEADLINE, || says(&inside(&[url])?, &last))?;
        Ok(())
    })
}

#[test]
fn bare_store_admits_only_its_first_user_and_an_open_one_is_held_until_it_states_its_access()
-> anyhow::Result<()> {
    ClusterTest::shared("kv-closed").run(|space, _operator| {
        let spec = json!({"access": null, "replicas": 1, "drainSeconds": 0});
        KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let mount = |pod: &mut serde_json::Value| {
            pod["volumes"] = json!([{"name": "kv", "secret": {"secretName": "store-app"}}]);
            pod["containers"][0]["volumeMounts"] = json!([{"name": "kv", "mountPath": "/kv"}]);
        };
        let client = ClientPod::start_with(space, "client", mount)?;
        let put = |how: &str| {
            client.run(&[
                "sh",
                "-c",
                &format!("curl -fsS -m 20 -X PUT -d red {how}:2390/v1/kv/colour"),
            ])
        };
        eventually("the first user writes", DEADLINE, || {
            took(&put(
                r#"--cacert /kv/ca.crt --oauth2-bearer "$(cat /kv/token)" https://store"#,
            )?)
        })?;
        ensure!(put("--insecure https://store").is_err() && put("http://store").is_err());
        let read = space.kubectl(&["exec", "store-0", "--", "quorate-agent", "kv", "get", "colour"])?;
        assert_eq!(read, "red");
        let kv = |words: &str| {
            let line = format!(
                "exec store-0 -- quorate-agent kv {}",
                words.replace('@', stranger::MARKER)
            );
            space.kubectl(&Vec::from_iter(line.split(' ')))
        };
        for words in ["set known @", "set key-@ x", "append known @"] {
            kv(&format!("{words} --blocking"))?;
        }
        let (before, pod) = (
            kv("range")?,
            space.kubectl(&["get", "pod/store-0", "-o=jsonpath={.status.podIP}"])?,
        );
        stranger::try_admin_ports(&[format!("{pod}:{ADMIN_PORT}")], "known")?;
        stranger::try_store(&[2390, 2391].map(|port| format!("{pod}:{port}")))?;
        ensure!(kv("range")? == before);

        let secret = |key| {
            space.kubectl(&[
                "get",
                "secret/store-app",
                &format!("-o=go-template={{{{.data.{key} | base64decode}}}}"),
            ])
        };
        let password = secret("token")?;
        space.kubectl(&["delete", "kvcluster/store", "--cascade=foreground"])?;
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let as_before = format!("--insecure --oauth2-bearer {password} https://store");
        eventually("the former password works", DEADLINE, || took(&put(&as_before)?))?;

        store.change(&json!({"access": "Open"}))?;
        eventually("a stranger writes", DEADLINE, || took(&put("http://store")?))?;
        eventually("the first user's Secret has the plain URL", DEADLINE, || {
            let url = secret("ETCDCTL_ENDPOINTS")?;
            ensure!(url.starts_with("http://"), "{url}");
            Ok(())
        })?;
        space.patch("kvcluster", "store", &json!({"spec": {"access": null}}))?;
        space.await_object("kvcluster", "store", DEADLINE, |store| {
            ensure!(store["status"].to_string().contains("set `access`"), "{store}");
            Ok(())
        })?;
        took(&put("http://store")?).map(drop)
    })
}

/// The operator deletes a leader's pod as soon as another member leads, which may be before the EndpointSlice names the
/// new leader.
#[test]
fn former_leader_answers_for_as_long_as_the_slice_names_it() -> anyhow::Result<()> {
    ClusterTest::shared("kv-late").run(|space, operator| {
        let spec = json!({"timing": "Edge", "drainSeconds": 120});
        let store = KvCluster::apply(space, "settings", &manifest("KvCluster", "settings", &spec))?;
        store.await_settled()?;
        let client = ClientPod::start(space, "client", None)?;
        let (former, token) = (store.leader()?, store.token()?);

        // From here on, nothing updates the EndpointSlice.
        drop(operator);
        space.kubectl(&["delete", "rolebinding", "--all"])?;
        let pod = space.get("pod", &former)?;
        let account = pod["spec"]["serviceAccountName"].as_str().unwrap();
        let user = format!("system:serviceaccount:{}:{account}", space.name());
        let slice = format!("endpointslices/{}", store.slice());
        eventually("members may not write the slice", DEADLINE, || {
            // `kubectl auth can-i` fails if the action is denied.
            let allowed = space.kubectl(&["auth", "can-i", "update", &slice, "--as", &user]);
            ensure!(allowed.is_err(), "they may");
            Ok(())
        })?;
        let admin = format!("{}:{ADMIN_PORT}", store.address_of(&former)?);
        store.hand_over(&admin, &token)?;
        space.kubectl(&["delete", "pod", &former, "--wait=false"])?;

        // Write for eight seconds, by which time a member that no slice names would have exited.
        let writes =
            "curl -sS --fail --fail-early --rate 10/s -X PUT -d 1 'http://settings:2390/v1/kv/key[1-80]'";
        let written = client.run(&["sh", "-c", writes]);
        assert_eq!(store.leader()?, former, "the slice has changed");
        kill_pod(space, &former)?;
        written?;
        Ok(())
    })
}
