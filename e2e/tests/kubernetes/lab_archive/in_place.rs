//! A store keeps its endpoint and its credentials while its volumes are replaced, lost and restored. Meanwhile its manifests are
//! applied again and again, and its operator is killed in each phase. `QUORATE_BALLAST_MIB` times the steps with a larger store.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::clock::{eventually_slowly, now};
use e2e::data::{MIB, random_bytes};
use e2e::kubernetes::faults::{CutNode, DownNode};
use e2e::kubernetes::{ClusterTest, DEADLINE, KvCluster, LoadBalancer, Namespace, Operator, manifest};
use e2e::{curl, process};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{create_secrets, in_bucket, keep, start_s3};

const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// A step replaces up to three members.
const STEP_DEADLINE: Duration = Duration::from_secs(600);

/// A client outside the cluster, which has only what the first version of its Secret says.
struct Outsider {
    url: String,
    user: String,
    token: String,
    ca: tempfile::NamedTempFile,
    /// When each write began and ended, and whether it was acknowledged. Its position is its key.
    writes: Mutex<Vec<(Timestamp, Timestamp, bool)>>,
    /// Whether its token was ever called wrong.
    was_rejected: AtomicBool,
}

impl Outsider {
    fn of(space: &Namespace<'_>) -> anyhow::Result<Self> {
        let entry = |key: &str| {
            let template = format!("go-template={{{{index .data \"{key}\" | base64decode}}}}");
            eventually_slowly(key, DEADLINE, || {
                space.kubectl(&["get", "secret", "store-app", "-o", &template])
            })
        };
        let (url, ca) = (entry("external-endpoints")?, tempfile::NamedTempFile::new()?);
        std::fs::write(&ca, entry("ca.crt")?)?;
        let (token, writes) = (entry("token")?, Mutex::default());
        Ok(Self {
            url,
            user: entry("ETCDCTL_USER")?,
            token,
            ca,
            writes,
            was_rejected: AtomicBool::new(false),
        })
    }

    fn request(&self, path: &str) -> curl::Curl {
        let request = curl(format!("{}/v1/kv{path}", self.url)).token(&self.token);
        request.args(["--cacert"]).args([self.ca.path()])
    }

    fn write(&self) {
        let (began, key) = (Timestamp::now(), format!("/w{}", self.writes.lock().len()));
        let response = self.request(&key).put("1").args(["-m", "2"]).response();
        self.was_rejected
            .fetch_or(matches!(response, Ok((401, _))), Relaxed);
        if let Err(error) = &response {
            eprintln!("{began}: {error:#}");
        } else if let Ok((status @ 300.., text)) = &response {
            eprintln!("{began}: {status} {text}");
        }
        let write = (
            began,
            Timestamp::now(),
            response.is_ok_and(|(status, _)| status == 200),
        );
        self.writes.lock().push(write);
    }

    /// Stores this many values of 1 MiB, which only make the steps take longer.
    fn fill(&self, values: u32) -> anyhow::Result<()> {
        let value = tempfile::NamedTempFile::new()?;
        std::fs::write(&value, random_bytes(1, MIB))?;
        (0..values).try_for_each(|number| {
            let put = self.request(&format!("/ballast{number}"));
            put.args(["--fail", "-T"]).args([value.path()]).bytes().map(drop)
        })
    }

    fn await_writes(&self) -> anyhow::Result<()> {
        let before = self.writes.lock().len();
        eventually_slowly("the client writes", DEADLINE, || {
            ensure!(
                self.writes.lock()[before..]
                    .iter()
                    .filter(|write| write.2)
                    .count()
                    >= 20
            );
            Ok(())
        })
    }

    /// Runs a step, and prints what the client saw meanwhile.
    fn during(&self, name: &str, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let (before, began) = (self.writes.lock().len() - 1, now());
        step()
            .and_then(|()| self.await_writes())
            .context(name.to_owned())?;
        let writes = self.writes.lock()[before..].to_vec();
        let ends = Vec::from_iter(writes.iter().filter(|write| write.2).map(|write| write.1));
        let pause = ends
            .windows(2)
            .map(|pair| pair[1].duration_since(pair[0]))
            .max()
            .unwrap_or_default();
        let (failed, all, took) = (writes.len() - ends.len(), writes.len(), began.elapsed());
        eprintln!(
            "{name}: took {took:.0?}, {failed} of {all} writes failed, the longest pause was {:.1} s",
            pause.as_secs_f64()
        );
        Ok(())
    }

    fn stored(&self) -> anyhow::Result<BTreeSet<usize>> {
        let (mut stored, mut after) = (BTreeSet::new(), "w".to_owned());
        loop {
            let page = self
                .request(&format!("?prefix=w&limit=1000&after={after}"))
                .json()?;
            for item in page["items"]
                .as_array()
                .with_context(|| format!("no items: {page}"))?
            {
                item["key"].as_str().context("no key")?.clone_into(&mut after);
                stored.insert(after[1..].parse()?);
            }
            if page["more"] != true {
                return Ok(stored);
            }
        }
    }
}

/// What GitOps keeps applying, and the operator.
struct Site<'a> {
    space: &'a Namespace<'a>,
    manifests: Mutex<Vec<String>>,
    operator: Mutex<Option<Operator>>,
}

impl Site<'_> {
    fn sync(&self) -> anyhow::Result<()> {
        self.manifests
            .lock()
            .iter()
            .try_for_each(|manifest| self.space.apply(manifest))
    }

    /// Waits until `phase` says `None`, and kills the operator whenever it says something new.
    fn kill_operator_in_each(
        &self,
        phase: impl Fn() -> anyhow::Result<Option<String>>,
    ) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        eventually_slowly("the change ends", STEP_DEADLINE, || {
            let Some(phase) = phase()? else { return Ok(()) };
            if seen.insert(phase.clone()) {
                let mut operator = self.operator.lock();
                *operator = Some(operator.take().context("no operator")?.restart(self.space)?);
            }
            anyhow::bail!("{phase}")
        })
    }

    /// Waits until the store has three claims that `is_new` accepts, and matches its spec.
    fn await_replacement(&self, is_new: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        self.kill_operator_in_each(|| {
            let store = self.space.get("kvcluster", "store")?;
            let reason = &e2e::kubernetes::condition(&store, "Progressing")?["reason"];
            let claims = self.claims()?;
            let new = claims.iter().filter(|claim| is_new(claim)).count();
            Ok((reason != "Complete" || (new, claims.len()) != (3, 3))
                .then(|| format!("{reason} with {new} new claims")))
        })
    }

    fn claims(&self) -> anyhow::Result<Vec<Value>> {
        self.space
            .list("persistentvolumeclaims", "app.kubernetes.io/instance=store")
    }

    /// Runs a restore, and returns its final status.
    fn restore(&self, name: &str, mut spec: Value) -> anyhow::Result<Value> {
        spec["of"] = json!({"kind": "KvCluster", "name": "store"});
        self.manifests
            .lock()
            .push(manifest("QuorateRestore", name, &spec));
        self.sync()?;
        let status = || anyhow::Ok(self.space.get("quoraterestore", name)?["status"].take());
        self.kill_operator_in_each(|| {
            let status = status()?;
            Ok(status["completedAt"]
                .is_null()
                .then(|| status["phase"].to_string()))
        })?;
        status()
    }
}

/// Calls `work` at this interval, until `is_over` is set.
fn repeat(is_over: &AtomicBool, interval: Duration, work: impl Fn()) {
    while !is_over.load(Relaxed) {
        let next = now() + interval;
        work();
        std::thread::park_timeout(next.saturating_duration_since(now()));
    }
}

#[test]
fn outside_client_keeps_its_endpoint_and_its_writes_through_replacements_and_restores() -> anyhow::Result<()>
{
    ClusterTest::exclusive("in-place").run(|space, operator| {
        start_s3(space)?;
        create_secrets(space);
        // The members' own file has a token, but not the client's.
        let tokens = json!({"tokens": [{"name": "other", "token": "other-0123456789abcdef", "access": "read"}]});
        keep(space, "access", &json!({"tokens.json": tokens.to_string()}));
        let ballast_mib = e2e::setting("QUORATE_BALLAST_MIB", 0)?;
        let [volume, quota] = [256 + 6 * ballast_mib, 64 + ballast_mib].map(|mib| format!("{mib}Mi"));
        let mut spec = json!({
            "limits": {"storageBytesMax": quota},
            "access": "Closed", "tokens": {"secretRef": {"name": "access"}}, "replaceLostAfterSeconds": 5, "drainSeconds": 1, "storage": {"size": volume},
            "service": {"type": "LoadBalancer"}, "backup": {"archive": in_bucket(space, "backups"), "continuous": {}},
        });
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let user = json!({"cluster": {"name": "store"}, "grants": [{"prefix": "", "access": "Write"}]});
        space.apply(&manifest("KvUser", "store-app", &user))?;
        let _balancer = LoadBalancer::give(&store, "10.99.200.7")?;
        let (client, is_over) = (Outsider::of(space)?, AtomicBool::new(false));
        eventually_slowly("the store is filled", DEADLINE, || client.fill(ballast_mib))?;
        spec["storage"]["storageClassName"] = "sized".into();
        let site = Site {
            space,
            manifests: Mutex::default(),
            operator: Mutex::new(Some(operator)),
        };
        std::thread::scope(|threads| {
            threads.spawn(|| repeat(&is_over, WRITE_INTERVAL, || client.write()));
            threads.spawn(|| repeat(&is_over, SYNC_INTERVAL, || drop(site.sync())));
            let outcome = steps(&site, &store, &client, &spec);
            is_over.store(true, Relaxed);
            outcome
        })
    })
}

fn steps(site: &Site<'_>, store: &KvCluster<'_>, client: &Outsider, spec: &Value) -> anyhow::Result<()> {
    client.await_writes()?;
    expect_usable_member_list(client)?;
    client.during("a change of the storage class", || {
        site.manifests.lock().push(manifest("KvCluster", "store", spec));
        site.sync()?;
        site.await_replacement(|claim| claim["spec"]["storageClassName"] == "sized")
    })?;
    expect_spread(store)?;
    client.during("the deletion of a node", || lose_node(site, store))?;
    client.during("the return of that node", || {
        eventually_slowly("the members move apart", STEP_DEADLINE, || expect_spread(store))?;
        site.await_replacement(|_| true)
    })?;
    client.during("a failed restore", || {
        let status = site.restore("typo", json!({"backup": "missing"}))?;
        ensure!(
            status["phase"] == "Failed" && status["message"].to_string().contains("missing"),
            "{status}"
        );
        Ok(())
    })?;
    let moment = Timestamp::now();
    client.await_writes()?;
    client.during("a restore to a time", || {
        let status = site.restore("undo", json!({"to": moment.to_string()}))?;
        ensure!(status["phase"] == "Done", "{status}");
        Ok(())
    })?;
    let (done, group) = (Timestamp::now(), store.get()?["status"]["initialization"].take());
    ensure!(site.claims()?.len() == 7, "the former volumes must stay");
    // GitOps creates the objects again.
    site.space.kubectl(&["delete", "quoraterestore", "undo"])?;
    site.sync()?;
    site.space
        .await_condition("quoraterestore", "undo", "Ready", DEADLINE)?;
    eventually_slowly("the former volumes are gone", DEADLINE, || {
        ensure!(site.claims()?.len() == 4);
        Ok(())
    })?;
    ensure!(
        store.get()?["status"]["initialization"] == group,
        "it was restored twice"
    );
    store.await_ready()?;
    site.space
        .await_condition("kvcluster", "store", "Healthy", DEADLINE)?;
    ensure!(!client.was_rejected.load(Relaxed), "a valid token got status 401");
    expect_only_undone_writes_lost(client, moment, done)
}

fn expect_usable_member_list(client: &Outsider) -> anyhow::Result<()> {
    let mut health = e2e::etcd::client(&[], "etcdctl", &["endpoint", "health", "--cluster"])?;
    health
        .env("ETCDCTL_ENDPOINTS", &client.url)
        .env("ETCDCTL_CACERT", client.ca.path());
    health
        .env("ETCDCTL_USER", &client.user)
        .env("ETCDCTL_PASSWORD", &client.token);
    process::run(health, None).map(drop)
}

fn expect_spread(store: &KvCluster<'_>) -> anyhow::Result<()> {
    let nodes = (1..=3).map(|member| store.node_of(&store.pod(member)));
    let nodes = nodes.collect::<anyhow::Result<BTreeSet<_>>>()?;
    ensure!(nodes.len() == 3, "the members share {nodes:?}");
    Ok(())
}

/// The node of a member, other than the S3 server's.
fn members_node(store: &KvCluster<'_>) -> anyhow::Result<String> {
    let spared = store.node_of("s3")?;
    let mut nodes = (1..=3).map(|member| store.node_of(&store.pod(member)));
    nodes
        .find(|node| node.as_ref().is_ok_and(|node| *node != spared))
        .context("no node")?
}

/// Deletes a member's node, with its local volume.
fn lose_node(site: &Site<'_>, store: &KvCluster<'_>) -> anyhow::Result<()> {
    let (cluster, node) = (site.space.cluster(), members_node(store)?);
    let down = DownNode::take(cluster, &node)?;
    cluster.kubectl(&["delete", "node", &node])?;
    site.await_replacement(|claim| {
        claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] != *node
    })?;
    drop(down);
    cluster.kubectl(&["wait", "node", &node, "--for=condition=Ready"])?;
    Ok(())
}

/// The missing writes are one run, which begins at the `moment` and ends before the restore was `done`.
fn expect_only_undone_writes_lost(
    client: &Outsider,
    moment: Timestamp,
    done: Timestamp,
) -> anyhow::Result<()> {
    let writes = client.writes.lock().clone();
    let (stored, acknowledged) = (
        client.stored()?,
        writes.iter().enumerate().filter(|(_, write)| write.2),
    );
    let mut has_resumed = false;
    let mut undone = 0;
    for (key, (began, ended, _)) in acknowledged {
        let is_stored = stored.contains(&key);
        ensure!(
            is_stored || *ended > moment && *began < done && !has_resumed,
            "the write {key} is lost"
        );
        has_resumed |= is_stored && *began > moment;
        undone += usize::from(!is_stored);
    }
    ensure!(undone >= 19, "only {undone} writes were undone");
    Ok(())
}

#[test]
fn restored_group_that_cannot_start_gives_way_to_the_former_one() -> anyhow::Result<()> {
    ClusterTest::shared("taken-back").run(|space, _operator| {
        start_s3(space)?;
        create_secrets(space);
        let spec = json!({
            "drainSeconds": 0, "upgrade": {"progressDeadlineSeconds": 30},
            "backup": {"archive": in_bucket(space, "backups"), "continuous": {}},
        });
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let kv = |line: &str| process::run(space.plugin(&Vec::from_iter(line.split(' ')))?, None);
        kv("store kv set colour red")?;
        // There is room for the Job's volume, but not for a second member's.
        space.kubectl(&["create", "quota", "claims", "--hard=persistentvolumeclaims=4"])?;
        space.await_object("kvcluster", "store", DEADLINE, |store| {
            store["status"]["continuousBackup"]["from"]
                .as_str()
                .map(drop)
                .context("no base backup")
        })?;
        let of = json!({"kind": "KvCluster", "name": "store"});
        space.apply(&manifest(
            "QuorateRestore",
            "undo",
            &json!({"of": of, "to": "latest"}),
        ))?;
        let why = space.await_reason("quoraterestore", "undo", ("Stalled", "Failed"), DEADLINE)?;
        ensure!(why.contains("back on its former volumes"), "{why}");
        store.await_ready()?;
        ensure!(kv("store kv get colour")?.contains("red"));
        Ok(())
    })
}

#[test]
fn restore_does_not_wait_for_a_member_whose_node_is_down() -> anyhow::Result<()> {
    ClusterTest::exclusive("node-down").run(|space, _operator| {
        start_s3(space)?;
        create_secrets(space);
        let backup = json!({"archive": in_bucket(space, "backups"), "schedule": "0 0 1 1 *"});
        let store = manifest("KvCluster", "store", &json!({"backup": backup}));
        let store = KvCluster::apply(space, "store", &store)?;
        // The first scheduled backup is taken at once, and has another name in the archive than its object.
        let backup = eventually_slowly("there is a backup", DEADLINE, || {
            let mut all = space.list("quoratebackups", "")?.into_iter();
            let done = all.find(|backup| backup["status"]["state"] == "Done");
            Ok(done.context("none is done")?["metadata"]["name"].take())
        })?;
        let kv = |line: &str| process::run(space.plugin(&Vec::from_iter(line.split(' ')))?, None);
        kv("store kv set colour mistake")?;
        let node = members_node(&store)?;
        let cut = CutNode::cut(space.cluster(), &node)?;
        let is_down = [
            "wait",
            "node",
            &node,
            "--for=condition=Ready=Unknown",
            "--timeout=180s",
        ];
        space.cluster().kubectl(&is_down)?;
        let spec = json!({"of": {"kind": "KvCluster", "name": "store"}, "backup": backup});
        space.apply(&manifest("QuorateRestore", "undo", &spec))?;
        space.await_condition("quoraterestore", "undo", "Ready", DEADLINE)?;
        ensure!(!kv("store kv ls")?.contains("colour"));
        cut.heal(DEADLINE)
    })
}
