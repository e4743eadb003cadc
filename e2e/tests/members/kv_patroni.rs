//! Patroni keeps its PostgreSQL primary through a series of store failovers and, with `failsafe_mode`, through a loss of
//! the store's quorum. It replaces a primary that is lost. No acknowledged row is lost in any case.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::namespace::{isolate, run};
use e2e::process::{Process, all_running_on, signal};
use e2e::program::unpacked;
use e2e::{Group, Setup};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

/// How often the store's leader is killed.
const KILLS: usize = 10;
/// Number of PostgreSQL servers. Two survive a failover, so that the test can check that only one is promoted.
const NODES: u16 = 3;
/// Where the test mounts the unpacked packages, because the servers' user cannot read root's home.
const PACKAGES: &str = "/mnt";
/// Debian's unprivileged user and group ID. PostgreSQL refuses to run as root.
const UNPRIVILEGED_ID: u32 = 65534;
/// Number of lines of each process's output that are shown when the test fails.
const LINES_SHOWN: usize = 40;

/// A PostgreSQL server, its Patroni, and a client.
struct Node {
    name: String,
    postgres: u16,
    api: u16,
    place: PathBuf,
    patroni: Process,
}

impl Node {
    fn start(number: u16, place: &Path, group: &Group, is_failsafe: bool) -> anyhow::Result<Self> {
        let name = format!("node-{number}");
        let (postgres, api) = (5432 + number, 8008 + number);
        let place = place.join(&name);
        fs::create_dir(&place).context("creating a node's directory")?;
        chown(&place, Some(UNPRIVILEGED_ID), Some(UNPRIVILEGED_ID))
            .context("handing a node's directory over")?;
        let file = place.join("patroni.yml");
        // JSON is YAML.
        let mut settings = settings(&name, [postgres, api], &place, &group.kv_member_ports())?;
        settings["bootstrap"]["dcs"]["failsafe_mode"] = is_failsafe.into();
        fs::write(&file, settings.to_string()).context("writing Patroni's settings")?;
        let packages = Path::new(PACKAGES);
        // Use Debian's Python, which has the modules. The search path may hold another one.
        let mut patroni = Command::new("/usr/bin/python3");
        patroni
            .arg(packages.join("usr/bin/patroni"))
            .arg(file)
            .env("PYTHONPATH", packages.join("usr/lib/python3/dist-packages"));
        Ok(Self {
            patroni: start("patroni", patroni, &place)?,
            name,
            postgres,
            api,
            place,
        })
    }

    /// Runs statements in one session, which ends when PostgreSQL refuses one or stops.
    fn session(&self, name: &str, statements: &str) -> anyhow::Result<Process> {
        let file = self.place.join(format!("{name}.sql"));
        fs::write(&file, statements).context("writing statements")?;
        let mut psql = Command::new(programs()?.join("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"])
            .args(["--set=ON_ERROR_STOP=1", "--host=127.0.0.1", "--username=postgres"])
            .arg(format!("--port={}", self.postgres))
            .arg("--file")
            .arg(file);
        start(name, psql, &self.place)
    }

    fn query(&self, statement: &str) -> anyhow::Result<String> {
        let mut session = self.session("query", statement)?;
        session.succeed(DEADLINE)?;
        Ok(session.output())
    }

    /// Starts a session that prints ten times a second whether the server is a standby.
    fn watch(&self) -> anyhow::Result<Process> {
        self.session("watch", r"SELECT pg_is_in_recovery() \watch 0.1")
    }

    /// Kills Patroni, PostgreSQL and their local clients.
    fn lose(&self) -> anyhow::Result<()> {
        let running = all_running_on(&self.place);
        running.into_iter().try_for_each(|pid| signal(pid, Signal::KILL))
    }
}

/// Patroni's configuration: the store's endpoints and the PostgreSQL settings.
fn settings(name: &str, [postgres, api]: [u16; 2], place: &Path, store: &[u16]) -> anyhow::Result<Value> {
    let at = |port: &u16| format!("127.0.0.1:{port}");
    Ok(json!({
        "scope": "db",
        "name": name,
        "etcd3": {"hosts": store.iter().map(at).collect::<Vec<_>>()},
        "restapi": {"listen": at(&api), "connect_address": at(&api)},
        "bootstrap": {
            "dcs": {
                // By default Patroni polls the store every 10 s, and would miss most failovers.
                "loop_wait": 1,
                // The defaults are 30 and 10. A lost primary is replaced after `ttl`, which must be at least 20 and
                // leave room for twice `retry_timeout`.
                "ttl": 20,
                "retry_timeout": 9,
                // A row is acknowledged when a second server has it.
                "synchronous_mode": true,
            },
            "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C"}],
        },
        "postgresql": {
            "listen": at(&postgres),
            "connect_address": at(&postgres),
            "data_dir": place.join("data"),
            "bin_dir": programs()?,
            "pgpass": place.join("pgpass"),
            "authentication": {
                "superuser": {"username": "postgres"},
                "replication": {"username": "replicator"},
            },
            "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            "parameters": {"fsync": "off", "shared_buffers": "16MB", "unix_socket_directories": ""},
        },
    }))
}

/// The directory of PostgreSQL's binaries, which is named after the version.
fn programs() -> anyhow::Result<PathBuf> {
    let mut versions =
        fs::read_dir(Path::new(PACKAGES).join("usr/lib/postgresql")).context("finding PostgreSQL")?;
    let version = versions.next().context("PostgreSQL has no version")?;
    Ok(version
        .context("finding PostgreSQL's version")?
        .path()
        .join("bin"))
}

/// Starts a process as an unprivileged user. Its output goes to a file in `place`.
fn start(name: &str, mut command: Command, place: &Path) -> anyhow::Result<Process> {
    command
        .current_dir(place)
        .uid(UNPRIVILEGED_ID)
        .gid(UNPRIVILEGED_ID);
    Process::start(name, command, place.join(format!("{name}.output")))
}

/// The rows that PostgreSQL acknowledged to a writer.
fn acknowledged(writer: &Process) -> BTreeSet<String> {
    let output = writer.output();
    // The last line may be incomplete. Lines that are not numbers report that the server is gone.
    let lines = output.rsplit_once('\n').map_or("", |(lines, _)| lines).lines();
    lines
        .filter(|line| line.parse::<u64>().is_ok())
        .map(str::to_owned)
        .collect()
}

/// Waits until a node has all these rows.
fn has_rows(node: &Node, rows: &BTreeSet<String>) -> anyhow::Result<()> {
    eventually(&format!("all rows on {}", node.name), DEADLINE, || {
        let there = node.query("SELECT id FROM rows")?;
        let there: BTreeSet<_> = there.lines().map(str::to_owned).collect();
        let missing: Vec<_> = rows.difference(&there).collect();
        ensure!(
            missing.is_empty(),
            "of {} rows, these are missing: {missing:?}",
            rows.len()
        );
        Ok(())
    })
}

/// Whether a session that watches a server has seen it accept writes.
fn was_promoted(watch: &Process) -> bool {
    watch.output().lines().any(|line| line == "f")
}

/// The first primary with a session that writes rows, and the others with sessions that watch them.
struct Observed<'a> {
    primary: &'a Node,
    writer: Process,
    others: Vec<(&'a Node, Process)>,
}

impl Observed<'_> {
    /// Fails if a session has ended, or a standby was promoted.
    fn check_sessions(&mut self) -> anyhow::Result<()> {
        let watches = self.others.iter_mut().map(|(_, watch)| watch);
        for session in watches.chain([&mut self.writer]) {
            let is_over = session.ended()?.is_some() || was_promoted(session);
            ensure!(!is_over, "{}", end_of(&session.output()));
        }
        Ok(())
    }
}

/// Databases that are replicated by PostgreSQL, and the store that says which one is the primary.
struct Databases {
    nodes: Vec<Node>,
    group: Group,
    _place: TempDir,
}

impl Databases {
    fn start(is_failsafe: bool) -> anyhow::Result<Self> {
        let packages = unpacked("patroni")?;
        let packages = packages.to_str().context("a path that is not UTF-8")?;
        run("mount", &["--bind", "--options", "ro", packages, PACKAGES])?;
        let group = Setup::kv().local()?;
        // Patroni must also find its way in a store that others have used over HTTP.
        group.succeed(&["kv", "set", "greeting", "hello"])?;
        let mut place = tempfile::Builder::new();
        let place = place.permissions(Permissions::from_mode(0o755)).tempdir();
        let place = place.context("creating a directory")?;
        let nodes = (0..NODES).map(|number| Node::start(number, place.path(), &group, is_failsafe));
        Ok(Self {
            nodes: nodes.collect::<anyhow::Result<_>>()?,
            group,
            _place: place,
        })
    }

    /// Waits until these nodes have one primary and follow it on this timeline. Returns the primary and the standbys.
    /// Each promotion starts a new timeline.
    fn settled<'a>(&self, nodes: &[&'a Node], timeline: u64) -> anyhow::Result<(&'a Node, Vec<&'a Node>)> {
        eventually("one primary, and the others follow it", DEADLINE, || {
            let reply = self.group.admin().get(nodes[0].api, "/cluster", "*/*")?;
            let cluster: Value = serde_json::from_str(&reply.body).context("reading what Patroni knows")?;
            let members = cluster["members"]
                .as_array()
                .context("Patroni knows no members")?;
            let role = |node: &Node| {
                let mut there = members.iter().filter(|member| member["timeline"] == timeline);
                there.find(|member| member["name"] == node.name)?["role"].as_str()
            };
            let (leaders, others): (Vec<&Node>, Vec<&Node>) =
                nodes.iter().partition(|node| role(node) == Some("leader"));
            let mut roles: Vec<_> = others.iter().map(|node| role(node)).collect();
            roles.sort_unstable();
            // One standby is synchronous: PostgreSQL waits for it before it acknowledges a row.
            let synchronous = roles.pop();
            ensure!(
                leaders.len() == 1
                    && synchronous == Some(Some("sync_standby"))
                    && roles.iter().all(|role| *role == Some("replica")),
                "Patroni knows {cluster}"
            );
            Ok((leaders[0], others))
        })
    }

    /// The primary's WAL position, which its Patroni writes to the store each time it renews its leader lock.
    fn last_report(&self) -> anyhow::Result<String> {
        self.group.succeed(&["kv", "get", "/service/db/status"])
    }

    /// Kills the store's leader and waits until everything has recovered.
    fn kill_store_leader(&self) -> anyhow::Result<()> {
        self.group.kill_leader()?;
        self.await_recovery()
    }

    /// Waits until the store is whole, and the primary's Patroni writes to it.
    fn await_recovery(&self) -> anyhow::Result<()> {
        self.group.all_ready()?;
        let before = self.last_report()?;
        eventually("Patroni reports to the store", DEADLINE, || {
            ensure!(self.last_report()? != before, "the last report is {before}");
            Ok(())
        })
    }

    /// Begins to write to the primary and to watch the others.
    fn observe(&self) -> anyhow::Result<Observed<'_>> {
        let nodes: Vec<_> = self.nodes.iter().collect();
        let (primary, others) = self.settled(&nodes, 1)?;
        primary.query("CREATE TABLE rows (id serial PRIMARY KEY)")?;
        let insert = r"INSERT INTO rows DEFAULT VALUES RETURNING id \watch 0.02";
        let watched = others.into_iter().map(|node| Ok((node, node.watch()?)));
        Ok(Observed {
            primary,
            writer: primary.session("writer", insert)?,
            others: watched.collect::<anyhow::Result<_>>()?,
        })
    }

    /// Kills the store's leader several times. No PostgreSQL session may notice.
    fn outlive_leaders(&self, observed: &mut Observed<'_>) -> anyhow::Result<()> {
        for kill in 1..=KILLS {
            self.kill_store_leader()?;
            observed
                .check_sessions()
                .with_context(|| format!("after kill {kill}"))?;
        }
        self.check_primary_and_rows(observed)
    }

    /// Checks that the first primary still leads its first timeline, and that all servers have the acknowledged rows.
    fn check_primary_and_rows(&self, observed: &Observed<'_>) -> anyhow::Result<()> {
        let nodes: Vec<_> = self.nodes.iter().collect();
        let (primary, _) = self.settled(&nodes, 1)?;
        ensure!(
            primary.name == observed.primary.name,
            "{} took over",
            primary.name
        );
        let rows = acknowledged(&observed.writer);
        ensure!(rows.len() > KILLS, "only {} rows were written", rows.len());
        nodes.iter().try_for_each(|node| has_rows(node, &rows))
    }

    /// Kills the primary with its Patroni, which one other server replaces.
    fn replace_primary(&self, observed: &mut Observed<'_>) -> anyhow::Result<()> {
        observed.primary.lose()?;
        observed.writer.wait(DEADLINE)?;
        let others: Vec<_> = observed.others.iter().map(|(node, _)| *node).collect();
        let (primary, _) = self.settled(&others, 2)?;
        primary.query("INSERT INTO rows DEFAULT VALUES")?;
        let rows = acknowledged(&observed.writer);
        for (node, watch) in &observed.others {
            has_rows(node, &rows)?;
            eventually("only the new primary was promoted", DEADLINE, || {
                let is_right = was_promoted(watch) == (node.name == primary.name);
                let said = end_of(&watch.output());
                ensure!(is_right, "{} leads; {}: {said}", primary.name, node.name);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// The end of each node's output, for the message of a failed test.
    fn told(&self) -> String {
        let told = self.nodes.iter().map(|node| {
            let output = node.patroni.output();
            format!("--- the end of what {} said\n{}\n", node.name, end_of(&output))
        });
        told.collect()
    }
}

/// The last lines of an output.
fn end_of(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n")
}

#[test]
fn patroni_replaces_only_a_primary_that_is_lost() -> anyhow::Result<()> {
    isolate(|| {
        let databases = Databases::start(false)?;
        let outcome = databases.observe().and_then(|mut observed| {
            databases.outlive_leaders(&mut observed)?;
            databases.replace_primary(&mut observed)
        });
        outcome.with_context(|| databases.told())
    })
}

mod long {
    use std::time::Duration;

    use e2e::clock::{eventually_slowly, now};

    use super::*;

    /// How long the store has no quorum: four times Patroni's `ttl`.
    const OUTAGE: Duration = Duration::from_secs(80);
    /// How long the primary is observed afterwards. A lease that Patroni no longer renewed would end in this time.
    const AFTERMATH: Duration = Duration::from_secs(25);

    /// Checks throughout `period` that the sessions continue, and that the primary passes a load balancer's health check.
    fn stays_primary(group: &Group, observed: &mut Observed<'_>, period: Duration) -> anyhow::Result<()> {
        let began = now();
        let mut check = || {
            let health = group.admin().get(observed.primary.api, "/primary", "*/*")?;
            ensure!(
                health.status == 200,
                "/primary responds {}: {}",
                health.status,
                health.body
            );
            observed.check_sessions()
        };
        eventually_slowly("the period ends", period + DEADLINE, || {
            let checked = check().with_context(|| format!("after {:?} of {period:?}", began.elapsed()));
            ensure!(checked.is_err() || began.elapsed() >= period, "it continues");
            Ok(checked)
        })?
    }

    fn outlive_outage(databases: &Databases) -> anyhow::Result<()> {
        let (group, mut observed) = (&databases.group, databases.observe()?);
        eventually(
            "the primary has listed all nodes for the failsafe mode",
            DEADLINE,
            || {
                let listed = group.succeed(&["kv", "get", "/service/db/failsafe"])?;
                ensure!(
                    databases.nodes.iter().all(|node| listed.contains(&node.name)),
                    "{listed}"
                );
                Ok(())
            },
        )?;
        // The members lose each other, but not their clients.
        let ports = [0, 1, 2]
            .map(|index| group.peer_port(index).to_string())
            .join(", ");
        let chain = format!("type filter hook input priority 0; tcp dport {{ {ports} }} drop;");
        run(
            "nft",
            &[&format!("table inet cut {{ chain peers {{ {chain} }}; }}")],
        )?;
        stays_primary(group, &mut observed, OUTAGE)?;
        ensure!(databases.last_report().is_err(), "the store still has a quorum");
        run("nft", &["delete table inet cut"])?;
        stays_primary(group, &mut observed, AFTERMATH)?;
        databases.await_recovery()?;
        databases.check_primary_and_rows(&observed)
    }

    #[test]
    fn patroni_in_failsafe_mode_keeps_its_primary_while_the_store_has_no_quorum() -> anyhow::Result<()> {
        isolate(|| {
            let databases = Databases::start(true)?;
            outlive_outage(&databases).with_context(|| databases.told())
        })
    }
}
