//! A release as users get it: signed, from a registry, and installed with Helm or from `install.yaml`.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE as SOON;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, Namespace, Release, Version, run};
use e2e::process::Process;
use e2e::program::{agent, source_root, stock};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::caches::at_one_place;
use super::certificates::ca;
use super::kv_access::{keep, signed};
use super::lab_archive::{s3_endpoint, start_s3};

/// The nodes pull from this address without TLS; see `e2e/cluster.d/node.sh`.
const REGISTRY: &str = "10.99.0.1:5000";

/// A release in a running registry. The cluster's network has no way out, so no tool can reach a transparency log.
struct Published {
    _server: Process,
    dir: TempDir,
    /// The registry with a path of this test, from which no node has pulled yet.
    registry: String,
    version: String,
}

impl Published {
    fn new(path: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut published = Self {
            _server: start_registry(dir.path()),
            dir,
            registry: format!("{REGISTRY}/{path}"),
            version: String::new(),
        };
        for key in ["release", "other"] {
            let generate = format!("generate-key-pair --output-key-prefix {key}");
            published.run("cosign", &generate).unwrap();
        }
        let mut release = published.command(source_root().join("packaging/release"));
        let binaries = format!("amd64={}", agent().unwrap().parent().unwrap().display());
        release.args(["--key", "release.key", "--out", "files", "--arch", "amd64"]);
        release.args([
            "--binaries",
            &binaries,
            "--allow-dirty",
            "--plain-http",
            &published.registry,
        ]);
        run(release, None).unwrap();
        let sums = fs::read_to_string(published.file("SHA256SUMS")).unwrap();
        let chart = sums.lines().find_map(|line| line.strip_suffix(".tgz")).unwrap();
        chart
            .split_once("quorate-")
            .unwrap()
            .1
            .clone_into(&mut published.version);
        published
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("files").join(name)
    }

    fn command(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(program.into());
        command
            .current_dir(self.dir.path())
            .env("COSIGN_PASSWORD", "test");
        command
    }

    fn run(&self, program: &str, arguments: &str) -> anyhow::Result<String> {
        let mut command = self.command(program);
        command.args(arguments.split(' '));
        run(command, None)
    }

    fn verify_pushed(&self, key: &str, repository: &str) -> anyhow::Result<String> {
        let pushed = format!("{}/{repository}:{}", self.registry, self.version);
        let flags = "--insecure-ignore-tlog --allow-http-registry";
        self.run("cosign", &format!("verify --key {key}.pub {flags} {pushed}"))
    }

    /// Verifies the downloads as the manual says.
    fn verify_files(&self, key: &str) -> anyhow::Result<String> {
        let flags = "--insecure-ignore-tlog --bundle files/SHA256SUMS.sigstore.json";
        let verify = format!("verify-blob --key {key}.pub {flags} files/SHA256SUMS");
        self.run("cosign", &verify)?;
        self.run("env", "--chdir=files sha256sum --check SHA256SUMS")
    }
}

fn start_registry(dir: &Path) -> Process {
    let configuration = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
        "http": {"addr": REGISTRY},
    });
    let file = dir.join("registry.json");
    fs::write(&file, configuration.to_string()).unwrap();
    let mut command = Command::new(stock("docker-registry", "docker-registry").unwrap());
    command.arg("serve").arg(file);
    let server = Process::start("docker-registry", command, dir.join("registry.log")).unwrap();
    eventually("the registry listens", SOON, || Ok(TcpStream::connect(REGISTRY)?)).unwrap();
    server
}

/// Objects of the whole cluster, which are deleted when this is dropped.
struct Applied<'a>(&'a Cluster, PathBuf);

impl<'a> Applied<'a> {
    fn new(cluster: &'a Cluster, file: PathBuf) -> Self {
        let applied = Self(cluster, file);
        cluster.apply(&fs::read_to_string(&applied.1).unwrap()).unwrap();
        applied
    }
}

impl Drop for Applied<'_> {
    fn drop(&mut self) {
        let file = self.1.to_string_lossy();
        let delete = ["delete", "-f", &file, "--ignore-not-found", "--timeout=120s"];
        if let Err(error) = self.0.kubectl(&delete) {
            eprintln!("{error:#}");
        }
    }
}

/// A node that takes no pods. Unless spreading honours its taint, it counts as an empty node, and members that would
/// make the others fuller stay pending. Its name sorts last, because edge caches are placed on the first node.
const CONTROL_PLANE: &str = "
apiVersion: v1
kind: Node
metadata:
  name: tainted
  labels: {kubernetes.io/hostname: tainted, kubernetes.io/os: linux}
spec:
  taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]
";

#[test]
fn release_verifies_installs_from_a_registry_and_runs_all_samples() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "release").unwrap();
    let published = Published::new(space.name());
    only_the_release_key_verifies(&published);
    {
        let node = published.dir.path().join("node.yaml");
        fs::write(&node, CONTROL_PLANE).unwrap();
        let _node = Applied::new(&cluster, node);
        let chart = format!("oci://{}/charts/quorate", published.registry);
        let _release = Release::install(&space, Version::published(&chart, &published.version), &[]).unwrap();
        // A namespace that ends before the operator does, so that a failure shows the groups as they were.
        let groups = Namespace::new(&cluster, "release-samples").unwrap();
        samples_become_ready(&groups);
        let restarts = space
            .kubectl(&["get", "pods", "-o=jsonpath={..restartCount}"])
            .unwrap();
        assert!(
            restarts.split(' ').all(|count| count == "0"),
            "the operator restarted: {restarts}"
        );
        both_images_were_pulled(&cluster, &published);
    }
    {
        let _installed = Applied::new(&cluster, published.file("install.yaml"));
        let rollout = "rollout status deployment/quorate --namespace quorate --timeout=120s";
        cluster.kubectl(&Vec::from_iter(rollout.split(' '))).unwrap();
    }
    tampering_is_noticed(&published);
}

/// Runs `packaging/install` in `dir` with this answer to its question. The context is named as kind would name it.
fn install(space: &Namespace<'_>, dir: &Path, options: &[&str], answer: &str) -> anyhow::Result<String> {
    let config = space
        .cluster()
        .kubectl(&["config", "view", "--minify", "--flatten", "-o=json"])?;
    let mut config: Value = serde_json::from_str(&config)?;
    config["current-context"] = json!("kind-lab");
    config["contexts"][0]["name"] = json!("kind-lab");
    config["contexts"][0]["context"]["namespace"] = json!(space.name());
    fs::write(dir.join("config"), config.to_string())?;
    // kind needs Docker. Like kind, this imports the archive with each node's `ctr`.
    let kind = "#!/bin/sh\n[ \"$1 $2 $3 $4\" = 'load image-archive --name lab' ] && exec \"$QUORATE_LAB\" load \"$5\"\n";
    fs::write(dir.join("kind"), kind)?;
    fs::set_permissions(dir.join("kind"), fs::Permissions::from_mode(0o755))?;
    let mut command = Command::new("sh");
    command.args(["-c", r#"PATH=$PWD:$PATH KUBECONFIG=$PWD/config exec "$@""#, "sh"]);
    command
        .arg(source_root().join("packaging/install"))
        .current_dir(dir);
    command.args(["--namespace", space.name(), "--binaries"]);
    command.arg(agent()?.parent().unwrap()).args(options);
    run(command, Some(answer))
}

/// Uninstalls what `packaging/install` has installed, when it is dropped.
struct Installed<'a>(&'a Namespace<'a>);

impl Drop for Installed<'_> {
    fn drop(&mut self) {
        let mut helm = Command::new("helm");
        helm.args([
            "uninstall",
            "quorate",
            "--ignore-not-found",
            "--wait",
            "--namespace",
            self.0.name(),
        ]);
        let crds = source_root().join("crds").display().to_string();
        let delete = ["delete", "-f", &crds, "--ignore-not-found", "--timeout=60s"];
        for error in [run(helm, None), self.0.kubectl(&delete)]
            .into_iter()
            .filter_map(Result::err)
        {
            eprintln!("{error:#}");
        }
    }
}

#[test]
fn one_command_asks_and_then_serves_a_file_from_loaded_or_pushed_images() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "install").unwrap();
    let dir = tempfile::tempdir().unwrap();
    // Other tests apply these without Helm.
    drop(Installed(&space));
    let policy = source_root().join("charts/quorate/files/leader-slice-policy.yaml");
    cluster
        .kubectl(&["delete", "--ignore-not-found", "-f", &policy.to_string_lossy()])
        .unwrap();
    let _installed = Installed(&space);

    fails_with(install(&space, dir.path(), &[], "\n"), "nothing was changed");
    assert_eq!(space.kubectl(&["get", "all,secrets", "-o=name"]).unwrap(), "");
    let said = install(&space, dir.path(), &[], "y\n").unwrap();
    assert!(
        said.contains("the cluster kind-lab") && said.contains("Hello from whichever"),
        "{said}"
    );
    let client = ClientPod::start(&space, "client", None).unwrap();
    let hello = b"Hello from whichever member leads.\n";
    client.fetch("tftp://served/hello.txt", hello, SOON).unwrap();

    let _registry = start_registry(dir.path());
    let registry = format!("{REGISTRY}/{}", space.name());
    install(
        &space,
        dir.path(),
        &["--registry", &registry, "--plain-http", "--yes"],
        "",
    )
    .unwrap();
    for pod in ["served-0", "served-1", "served-2"] {
        let was_pulled = |pod: &Value| {
            let image = &pod["spec"]["containers"][0]["image"];
            ensure!(image.as_str().unwrap().starts_with(&registry), "{image}");
            ensure!(e2e::kubernetes::condition(pod, "Ready")?["status"] == "True");
            Ok(())
        };
        space.await_object("pod", pod, DEADLINE, was_pulled).unwrap();
    }
}

fn only_the_release_key_verifies(published: &Published) {
    for repository in ["quorate/agent", "quorate/operator", "charts/quorate"] {
        published.verify_pushed("release", repository).unwrap();
        fails_with(
            published.verify_pushed("other", repository),
            "no matching signatures",
        );
    }
    published.verify_files("release").unwrap();
    fails_with(published.verify_files("other"), "signature");
}

fn tampering_is_noticed(published: &Published) {
    fs::write(published.file("install.yaml"), "changed").unwrap();
    fails_with(published.verify_files("release"), "did NOT match");
    let sums = published.run("env", "--chdir=files sha256sum install.yaml");
    fs::write(published.file("SHA256SUMS"), sums.unwrap()).unwrap();
    fails_with(published.verify_files("release"), "verify-blob");

    // The operator's image takes the place of the agent's.
    let image = |name: &str| {
        format!(
            "docker://{}/quorate/{name}:{}",
            published.registry, published.version
        )
    };
    let flags = "--all --src-tls-verify=false --dest-tls-verify=false";
    let copy = format!(
        "--insecure-policy copy {flags} {} {}",
        image("operator"),
        image("agent")
    );
    published.run("skopeo", &copy).unwrap();
    fails_with(
        published.verify_pushed("release", "quorate/agent"),
        "no signatures found",
    );
}

#[track_caller]
fn fails_with(outcome: anyhow::Result<String>, text: &str) {
    let error = format!("{:#}", outcome.unwrap_err());
    assert!(error.contains(text), "{error}");
}

/// All samples, with this cluster's sites and addresses. Also creates what their comments ask the user for.
fn samples(space: &Namespace<'_>) -> Vec<String> {
    space.admit_privileged().unwrap();
    start_s3(space).unwrap();
    let bucket = json!({"AWS_ACCESS_KEY_ID": "us", "AWS_SECRET_ACCESS_KEY": "secret"});
    keep(space, "bucket", &bucket);
    keep(space, "backup-key", &json!({"key": "0123456789abcdef".repeat(4)}));
    let (certificate, key) = signed(&ca(), "apiserver-store");
    keep(
        space,
        "apiserver-store-server",
        &json!({"tls.crt": certificate, "tls.key": key}),
    );
    keep(space, "apiserver-store-clients", &json!({"ca.crt": ca().pem()}));
    let files = fs::read_dir(source_root().join("crds/samples")).unwrap();
    let samples = files.map(|file| {
        let sample = fs::read_to_string(file.unwrap().path()).unwrap();
        at_one_place(&sample, space.cluster())
            .replace("192.0.2.10", "10.99.0.100")
            .replace("https://minio.example:9000", &s3_endpoint(space))
    });
    samples.collect()
}

fn samples_become_ready(space: &Namespace<'_>) {
    let mut samples = samples(space);
    // The boot device needs the group `racks` of another sample.
    samples.sort_by_key(|sample| !sample.contains("name: racks"));
    assert!(!samples.is_empty());
    for samples in samples.chunks(SAMPLES_AT_ONCE) {
        for sample in samples {
            space.apply(sample).unwrap();
        }
        for sample in samples {
            // The last document of a sample depends on the others.
            let group = sample.rsplit("\n---\n").next().unwrap();
            await_ready(space, &serde_saphyr::from_str(group).unwrap());
        }
        let delete = ["delete", "tftpclusters,kvclusters,adchubs", "--all"];
        e2e::kubernetes::until_certain(|_| space.kubectl(&delete)).unwrap();
    }
}

/// All samples together have over 40 members, which starve each other of heartbeats on two cores.
const SAMPLES_AT_ONCE: usize = 3;

fn await_ready(space: &Namespace<'_>, group: &Value) {
    let [kind, name] = [&group["kind"], &group["metadata"]["name"]].map(|text| text.as_str().unwrap());
    space.await_condition(kind, name, "Ready", DEADLINE).unwrap();
    // `Ready` covers the members only.
    let caches_are_ready = space.await_object(kind, name, DEADLINE, |found| {
        let reports = found["status"]["caches"].as_array().into_iter().flatten();
        let ready = reports.filter(|cache| cache["readyReplicas"] == cache["replicas"]);
        let wanted = group["spec"]["caches"].as_array().map_or(0, Vec::len);
        ensure!(ready.count() == wanted, "{}", found["status"]["caches"]);
        Ok(())
    });
    caches_are_ready.unwrap();
}

fn both_images_were_pulled(cluster: &Cluster, published: &Published) {
    let events = "get events --all-namespaces --field-selector=reason=Pulled -o=jsonpath={..message}";
    let events = cluster.kubectl(&Vec::from_iter(events.split(' '))).unwrap();
    for name in ["agent", "operator"] {
        let image = format!(
            "{}/quorate/{name}:{}@sha256:",
            published.registry, published.version
        );
        let pulled = format!("Successfully pulled image \"{image}");
        assert!(events.contains(&pulled), "no `{pulled}` in {events}");
    }
}
