//! A pod that has only the Secret of its `KvUser` uses the store with etcdctl, within its rights and while they last.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, image};
use e2e::{Setup, eventually};
use serde_json::json;

const SAMPLE: &str = include_str!("../../../crds/samples/kvcluster.yaml");

/// Starts a pod as the manual shows it. Its environment keeps the password that the Secret has now.
fn application<'a>(space: &'a Namespace<'a>, name: &str) -> ClientPod<'a> {
    let image = image("etcdctl").unwrap();
    let pod = ClientPod::start_with(space, name, |pod| {
        pod["volumes"] = json!([{"name": "kv", "secret": {"secretName": "shop"}}]);
        let container = &mut pod["containers"][0];
        container["image"] = json!(image);
        container["envFrom"] = json!([{"secretRef": {"name": "shop"}}]);
        container["volumeMounts"] = json!([{"name": "kv", "mountPath": "/etc/quorate/kv"}]);
    });
    pod.unwrap()
}

fn put(pod: &ClientPod<'_>, key: &str) -> anyhow::Result<String> {
    pod.run(&[
        "etcdctl",
        "--command-timeout=20s",
        "--dial-timeout=20s",
        "put",
        key,
        "x",
    ])
}

fn await_refusal(pod: &ClientPod<'_>) {
    eventually("the password is refused", DEADLINE, || {
        let outcome = format!("{:?}", put(pod, "/shop/a"));
        ensure!(outcome.contains("authentication failed"), "{outcome}");
        Ok(())
    })
    .unwrap();
}

/// Python's `ssl` verifies in this way.
fn openssl_verifies_strictly(space: &Namespace<'_>) {
    let place = tempfile::tempdir().unwrap();
    for (secret, key) in [("shop", "ca.crt"), ("store-server-tls", "tls.crt")] {
        let template = format!("-o=go-template={{{{index .data \"{key}\" | base64decode}}}}");
        let pem = space.kubectl(&["get", "secret", secret, &template]).unwrap();
        std::fs::write(place.path().join(key), pem).unwrap();
    }
    let mut openssl = std::process::Command::new("openssl");
    openssl
        .args(["verify", "-x509_strict", "-CAfile", "ca.crt", "tls.crt"])
        .current_dir(place.path());
    e2e::kubernetes::run(openssl, None).unwrap();
}

fn change(space: &Namespace<'_>, spec: &serde_json::Value) {
    space.patch("kvuser", "shop", &json!({"spec": spec})).unwrap();
    space
        .await_condition("kvuser", "shop", "Ready", DEADLINE)
        .unwrap();
}

#[test]
fn pod_with_a_users_secret_writes_under_its_prefix_until_the_user_is_deleted() -> anyhow::Result<()> {
    ClusterTest::shared("kv-user").run(|space, _operator| {
        let store = KvCluster::apply(space, "store", SAMPLE)?;
        space.await_condition("kvuser", "shop", "Ready", DEADLINE)?;
        let old = application(space, "old");
        let url = old.run(&["sh", "-c", "echo -n $ETCDCTL_ENDPOINTS"])?;
        assert!(url.starts_with("https://store."), "{url}");
        assert_eq!(store.get()?["status"]["endpoints"][0]["url"], url);

        openssl_verifies_strictly(space);
        eventually("a write", DEADLINE, || put(&old, "/shop/a"))?;
        let elsewhere = format!("{:#}", put(&old, "/bank/a").unwrap_err());
        assert!(elsewhere.contains("permission denied"), "{elsewhere}");
        let anonymous = old.run(&[
            "sh",
            "-c",
            "unset ETCDCTL_USER ETCDCTL_PASSWORD; etcdctl get /shop/a",
        ]);
        assert!(
            format!("{anonymous:?}").contains("user name is empty"),
            "{anonymous:?}"
        );
        // This contacts each member by its pod's name, which the certificate must have.
        old.run(&[
            "etcdctl",
            "--command-timeout=20s",
            "endpoint",
            "status",
            "--cluster",
        ])?;

        change(space, &json!({"rotation": 1}));
        let new = application(space, "new");
        put(&new, "/shop/a")?;
        put(&old, "/shop/a")?;
        change(space, &json!({"overlapSeconds": 0}));
        await_refusal(&old);
        put(&new, "/shop/a")?;

        // The store's identity outlives its resource.
        let ca = space.get("secret", "store-server-ca")?["data"].clone();
        drop(store);
        space.kubectl(&["delete", "kvcluster", "store", "--cascade=foreground"])?;
        let _store = KvCluster::apply(
            space,
            "store",
            SAMPLE
                .split("\n---\n")
                .find(|part| part.contains("kind: KvCluster"))
                .unwrap(),
        )?;
        assert_eq!(space.get("secret", "store-server-ca")?["data"], ca);
        eventually("a write with the former Secret", DEADLINE, || {
            put(&new, "/shop/a")
        })?;

        space.kubectl(&["delete", "kvuser", "shop"])?;
        await_refusal(&new);
        space.await_gone("secret", "shop", DEADLINE)
    })
}

#[test]
fn user_takes_over_no_secret_and_closes_no_open_store() -> anyhow::Result<()> {
    ClusterTest::shared("kv-user-refused").run(|space, _operator| {
        let store = Setup::kv().members(1).pods(space, "store")?;
        super::kv_access::keep(space, "shop", &json!({"mine": "by hand"}));
        let secret = space.get("secret", "shop")?;
        space.apply(SAMPLE.rsplit("\n---\n").next().unwrap())?;
        let await_reason = |reason: &str| {
            let has_reason = |user: &serde_json::Value| {
                let stalled = e2e::kubernetes::condition(user, "Stalled")?;
                ensure!(stalled["reason"] == reason, "{stalled}");
                Ok(())
            };
            space.await_object("kvuser", "shop", DEADLINE, has_reason)
        };
        await_reason("StoreIsOpen")?;
        store.change(&json!({"tokens": {}}))?;
        await_reason("NameTaken")?;
        assert_eq!(space.get("secret", "shop")?, secret);
        Ok(())
    })
}

#[test]
fn store_opens_only_by_the_annotation_also_after_its_resource_was_deleted() -> anyhow::Result<()> {
    ClusterTest::shared("stays-closed").run(|space, _operator| {
        let with = |tokens| {
            e2e::kubernetes::manifest(
                "KvCluster",
                "store",
                &json!({"replicas": 1, "drainSeconds": 0, "tokens": tokens}),
            )
        };
        let store = KvCluster::apply(
            space,
            "store",
            &with(json!({"allowedGrants": [{"prefix": "a/", "access": "Read"}]})),
        )?;
        let user = json!({"cluster": {"name": "store"}, "grants": [{"prefix": "", "access": "Admin"}]});
        space.apply(&e2e::kubernetes::manifest("KvUser", "shop", &user))?;
        assert_eq!(
            space.await_status("kvuser", "shop", ("Stalled", "True"), DEADLINE)?["reason"],
            "GrantNotAllowed"
        );
        let await_store = |part: &str, status: u16| {
            eventually(
                &format!("the store says `{part}`, and responds with {status}"),
                DEADLINE,
                || {
                    let conditions = store.get()?["status"]["conditions"].to_string();
                    ensure!(conditions.contains(part), "{conditions}");
                    ensure!(
                        e2e::curl(format!("http://{}:2391/v1/kv/a", store.address_of("store-0")?))
                            .response()?
                            .0
                            == status
                    );
                    Ok(())
                },
            )
        };
        store.change(&json!({"tokens": null}))?;
        await_store("add `tokens` to the annotation quorate.dev/open", 401)?;

        space.kubectl(&["delete", "kvcluster", "store", "--cascade=foreground"])?;
        space.await_none("statefulsets", "")?;
        space.apply(&e2e::kubernetes::manifest(
            "KvCluster",
            "store",
            &json!({"replicas": 1}),
        ))?;
        let stalled = space.await_status("kvcluster", "store", ("Stalled", "True"), DEADLINE)?;
        assert!(
            stalled["message"]
                .to_string()
                .contains("add `tokens` to the annotation"),
            "{stalled}"
        );
        assert!(space.get("statefulset", "store").is_err());
        space.kubectl(&["annotate", "kvcluster", "store", "quorate.dev/open=tokens"])?;
        await_store("", 200)
    })
}

#[test]
fn user_of_a_new_store_is_ready_although_a_cache_cannot_start() -> anyhow::Result<()> {
    ClusterTest::shared("users-early").run(|space, _operator| {
        let site = json!({"name": "far", "scheduling": {"nodeSelector": {"site": "none"}}});
        let store = json!({"replicas": 1, "drainSeconds": 0, "tokens": {}, "caches": [site]});
        space.apply(&e2e::kubernetes::manifest("KvCluster", "store", &store))?;
        let user = json!({"cluster": {"name": "store"}, "grants": [{"prefix": "a/", "access": "Read"}]});
        space.apply(&e2e::kubernetes::manifest("KvUser", "shop", &user))?;
        space
            .await_status("kvuser", "shop", ("Ready", "True"), DEADLINE)
            .map(drop)
    })
}
