//! Helm and Argo CD can tell whether a group has started, failed or hibernated.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::kubernetes::{ClusterTest, DEADLINE, Namespace, Operator, condition, image, run, until_certain};
use serde_json::Value;
use tempfile::TempDir;

const TEMPLATE: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec:
  access: Open
  image: {{ .Values.image | quote }}
  imagePullPolicy: Never
  hibernate: {{ .Values.hibernate }}
  timing: Edge
  drainSeconds: 0
  scheduling: {spread: Preferred}
  storage: {size: 256Mi, whenDeleted: Delete}
"#;

const MISSING: &str = "quorate/agent:does-not-exist";

/// A chart that holds one store.
struct Chart<'a> {
    space: &'a Namespace<'a>,
    folder: TempDir,
}

impl<'a> Chart<'a> {
    fn new(space: &'a Namespace<'a>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(
            folder.path().join("Chart.yaml"),
            "{apiVersion: v2, name: store, version: 1.0.0}",
        )
        .unwrap();
        fs::create_dir(folder.path().join("templates")).unwrap();
        fs::write(folder.path().join("templates/store.yaml"), TEMPLATE).unwrap();
        Self { space, folder }
    }

    /// `helm upgrade --install --wait`.
    fn deploy(&self, image: &str, hibernate: bool, timeout_seconds: u64) -> anyhow::Result<String> {
        until_certain(|is_repeated| {
            if is_repeated {
                let interrupted = "owner=helm,status in (pending-install,pending-upgrade)";
                self.space
                    .kubectl(&["delete", "secret", "--selector", interrupted])?;
            }
            let mut helm = Command::new("helm");
            helm.args([
                "--namespace",
                self.space.name(),
                "upgrade",
                "--install",
                "--wait",
                "store",
            ]);
            helm.arg(self.folder.path());
            helm.arg(format!("--timeout={timeout_seconds}s"));
            helm.arg(format!("--set=image={image},hibernate={hibernate}"));
            run(helm, None)
        })
    }

    /// Deploys an image that does not exist. Helm must fail, and the resource must stall for this reason.
    fn fails_to_deploy(&self, reason: &str) {
        // Helm may wait until its timeout. A wrong success takes a few seconds at most.
        let failure = format!("{:#}", self.deploy(MISSING, false, 20).unwrap_err());
        assert!(failure.contains("KvCluster/"), "{failure}");
        let is_stalled = |store: &Value| {
            let stalled = condition(store, "Stalled")?;
            ensure!(
                stalled["status"] == "True" && stalled["reason"] == reason,
                "{stalled}"
            );
            Ok(store.clone())
        };
        let store = self
            .space
            .await_object("kvcluster", "settings", DEADLINE, is_stalled)
            .unwrap();
        let health = argo_health(&store);
        assert!(
            health.starts_with("Degraded") && health.contains(MISSING),
            "{health}"
        );
    }

    fn health(&self) -> String {
        argo_health(&self.space.get("kvcluster", "settings").unwrap())
    }
}

/// Runs the health check from the chart's README with Lua 5.1, the version that Argo CD implements.
fn argo_health(object: &Value) -> String {
    let readme = include_str!("../../../charts/quorate/README.md");
    let (_, check) = readme.split_once("health.lua: |").unwrap();
    let (check, _) = check.split_once("```").unwrap();
    let script = format!(
        "obj = {}\nlocal health = (function() {check} end)()\nprint(health.status, health.message)",
        lua_table(object)
    );
    let mut lua = Command::new("lua5.1");
    lua.arg("-");
    run(lua, Some(&script)).unwrap()
}

fn lua_table(value: &Value) -> String {
    let entries: Vec<_> = match value {
        Value::Array(items) => items.iter().map(lua_table).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| format!("[{name:?}] = {}", lua_table(field)))
            .collect(),
        Value::Null => return "nil".to_owned(),
        scalar => return scalar.to_string(),
    };
    format!("{{{}}}", entries.join(", "))
}

#[test]
fn helm_waits_for_every_pod_fails_for_a_missing_image_and_accepts_hibernation() -> anyhow::Result<()> {
    ClusterTest::shared("gitops").run_without_operator(|space| {
        let chart = Chart::new(space);
        let (agent, patience) = (image("agent")?, DEADLINE.as_secs());

        // Without an operator, the resource never gets a status of its own.
        chart.deploy(MISSING, false, 5).unwrap_err();
        assert!(chart.health().starts_with("Progressing"));
        space.kubectl(&["delete", "kvcluster,secret", "--all"])?;

        let _operator = Operator::start(space)?;
        chart.fails_to_deploy("PodNotRunning");
        for image in [&agent, &image("later_agent")?] {
            chart.deploy(image, false, patience)?;
            let pods = space.list("pods", "app.kubernetes.io/instance=settings")?;
            let runs = |pod: &&Value| {
                pod["status"]["phase"] == "Running" && pod["spec"]["containers"][0]["image"] == **image
            };
            assert_eq!(pods.iter().filter(runs).count(), 3, "{pods:?}");
        }
        chart.fails_to_deploy("UpgradeFailed");

        chart.deploy(&agent, true, patience)?;
        assert_eq!(
            space.list("pods", "app.kubernetes.io/instance=settings")?.len(),
            0
        );
        assert!(chart.health().starts_with("Healthy"));
        Ok(())
    })
}
