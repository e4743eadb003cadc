//! Logs and metrics of one member.
//!
//! Metrics carry the labels `service` and `member`. A service registers its own collectors, named
//! `quorate_<service>_...`, in the same registry, so that one scrape shows the whole member.

mod certificates;
mod disk;
mod log_writer;
mod process;

use std::collections::BTreeMap;

use anyhow::Context;
use operator_api::ServiceKind;
use operator_api::admin::ProcessUse;
use operator_api::config::LogFormat;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use replication::{NodeStatus, Role};
use tokio::time::Instant;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{fmt, registry};

pub use certificates::Certificates;
pub use disk::watch_disk;
use process::ProcessMetrics;
pub(crate) use process::bytes_read;
pub use process::resident_bytes;

/// Starts logging to standard error, and installs a hook that logs panics.
pub fn start_logging(format: LogFormat, level: &str) -> anyhow::Result<()> {
    let filter = log_filter(level)?;
    let writer =
        log_writer::LogWriter::start(std::io::stderr()).context("starting the thread that writes the log")?;
    let lines = fmt::layer()
        .with_writer(writer)
        // By default, an internal error is reported with `eprintln!`, which panics if standard error is broken.
        .log_internal_errors(false);
    match format {
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true).with_span_list(false);
            registry().with(lines).with(filter).try_init()
        }
        LogFormat::Text => registry().with(lines.with_ansi(false)).with(filter).try_init(),
    }
    .map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))?;
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(%panic, %backtrace, "a task of this process panicked; this is a bug, please report it");
    }));
    Ok(())
}

/// Parses a log filter such as `info,tftp=debug`.
fn log_filter(directives: &str) -> anyhow::Result<Targets> {
    // Limit openraft to errors: it logs every failed call to an unreachable peer, many times a second, and Quorate logs
    // such outages itself. A user's filter that names openraft takes precedence.
    let given: Targets = format!("openraft=error,{directives}")
        .parse()
        .with_context(|| format!("reading the log filter `{directives}`"))?;
    let mut filter = given.clone();
    for &(alias, target) in LOG_TARGET_ALIASES {
        let level_of = |name: &str| {
            let matching = given.iter().filter(|(prefix, _)| name.starts_with(prefix));
            matching
                .max_by_key(|(prefix, _)| prefix.len())
                .map(|(_, level)| level)
        };
        if let (None, Some(level)) = (level_of(target), level_of(alias)) {
            filter = filter.with_target(target, level);
        }
    }
    Ok(filter)
}

/// Pairs of log targets. A filter directive for the first target also applies to the second, unless the second has its
/// own directive. So `quorate_agent=debug` covers the parts of the agent that are in other crates.
const LOG_TARGET_ALIASES: &[(&str, &str)] = &[
    ("quorate_agent::admin", "admin_server"),
    ("quorate_agent::backup", "backup"),
    ("quorate_agent::discovery", "health::discovery"),
    ("quorate_agent::group_config", "member_config"),
    ("quorate_agent::health", "health"),
    ("quorate_agent::keys", "keys"),
    ("quorate_agent::kubernetes", "kubernetes_client"),
    ("quorate_agent::outbound", "outbound"),
    ("quorate_agent::services::tftp::sources", "tftp_sources"),
    ("quorate_agent::telemetry", "telemetry"),
    ("tftp::files", "tftp_files"),
    ("tftp::server", "tftp_server"),
    ("tftp::server::http", "tftp_http"),
    ("tftp::server::request_log", "tftp_requests"),
    ("tftp::sources", "tftp_sources"),
];

/// The metrics of one member.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Gauges are set and gathered under this lock, so that two scrapes at once do not mix.
    gauges: Mutex<Gauges>,
    started: Instant,
}

#[derive(Debug)]
struct Gauges {
    values: Vec<(IntGauge, Read)>,
    role: IntGaugeVec,
    serving: IntGaugeVec,
    lag: IntGaugeVec,
    ready: IntGauge,
    promise: Gauge,
    process: ProcessMetrics,
}

impl Metrics {
    /// Registers the metrics that every member has. `commit` is the one that the binary was built from.
    pub fn new(service: ServiceKind, member: &str, commit: &str) -> Result<Self, prometheus::Error> {
        #[expect(
            clippy::disallowed_types,
            reason = "the registry's own signature; its order is never observed"
        )]
        let labels = std::collections::HashMap::from([
            ("service".to_owned(), service.name().to_owned()),
            ("member".to_owned(), member.to_owned()),
        ]);
        let registry = Registry::new_custom(None, Some(labels))?;
        let mut values = Vec::new();
        for &(name, help, value) in VALUES {
            values.push((register(&registry, IntGauge::new(name, help)?)?, value));
        }
        let role = IntGaugeVec::new(
            Opts::new("quorate_role", "1 for the role the member has."),
            &["role"],
        )?;
        let serving = IntGaugeVec::new(
            Opts::new(
                "quorate_serving",
                "1 when the member leads with a quorum and its client port is open. Absent on edge caches.",
            ),
            &[],
        )?;
        let lag = IntGaugeVec::new(
            Opts::new(
                "quorate_member_lag_entries",
                "Log entries a member lacks, as its leader knows.",
            ),
            &["peer"],
        )?;
        let build = IntGaugeVec::new(
            Opts::new("quorate_build_info", "Version and commit of the agent; always 1."),
            &["version", "commit"],
        )?;
        register(&registry, build)?
            .with_label_values(&[env!("CARGO_PKG_VERSION"), commit])
            .set(1);
        let gauges = Gauges {
            values,
            role: register(&registry, role)?,
            serving: register(&registry, serving)?,
            lag: register(&registry, lag)?,
            ready: register(
                &registry,
                IntGauge::new(
                    "quorate_ready",
                    "1 when the member has joined, caught up, and is not stopping.",
                )?,
            )?,
            promise: register(
                &registry,
                Gauge::new(
                    "quorate_promise_seconds",
                    "For how long voters promise their leader to elect no other.",
                )?,
            )?,
            process: ProcessMetrics::new(&registry)?,
        };
        Ok(Self {
            registry,
            gauges: Mutex::new(gauges),
            started: Instant::now(),
        })
    }

    /// Where a service registers its own collectors.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self, status: &NodeStatus, ready: bool) -> Result<String, prometheus::Error> {
        TextEncoder::new().encode_to_string(&self.gather(status, ready))
    }

    /// Updates the gauges from `status`, and collects the current values of all metrics.
    pub fn gather(&self, status: &NodeStatus, ready: bool) -> Vec<MetricFamily> {
        // A panic while the lock was held does no harm: the gauges are all set again right here.
        let gauges = self.gauges.lock();
        gauges.set(status, ready);
        self.registry.gather()
    }

    /// This process's resource usage.
    pub fn process(&self) -> ProcessUse {
        ProcessUse {
            up_seconds: self.started.elapsed().as_secs(),
            memory_bytes: resident_bytes(),
        }
    }
}

impl Gauges {
    fn set(&self, status: &NodeStatus, ready: bool) {
        for (gauge, value) in &self.values {
            gauge.set(signed(value(status)));
        }
        for (role, name) in ROLES {
            self.role
                .with_label_values(&[name])
                .set((status.role == role).into());
        }
        self.ready.set(ready.into());
        // Edge caches never lead, so omit the series: it would trigger the no-leader alert.
        self.serving.reset();
        if status.role != Role::Cache {
            let serving = self.serving.with_label_values::<&str>(&[]);
            serving.set(status.serving.into());
        }
        // Only the leader knows each member's replication lag, so a follower exports no lag series.
        self.promise.set(status.promise.as_secs_f64());
        self.lag.reset();
        let known: BTreeMap<&str, u64> = status
            .members
            .iter()
            .filter_map(|member| Some((member.name.as_str(), member.matched_index?)))
            .collect();
        for (name, matched) in known {
            self.lag
                .with_label_values(&[name])
                .set(signed(status.last_log_index.saturating_sub(matched)));
        }
        self.process.refresh();
    }
}

/// Registers a collector and keeps a handle of it.
fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    collector: C,
) -> Result<C, prometheus::Error> {
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn count(members: impl Iterator) -> u64 {
    u64::try_from(members.count()).unwrap_or(u64::MAX)
}

const ROLES: [(Role, &str); 5] = [
    (Role::Leader, "leader"),
    (Role::Follower, "follower"),
    (Role::Learner, "learner"),
    (Role::Candidate, "candidate"),
    (Role::Cache, "cache"),
];

/// Reads one number from the status.
type Read = fn(&NodeStatus) -> u64;

/// Name, help and value of the gauges that are read from the status.
const VALUES: &[(&str, &str, Read)] = &[
    (
        "quorate_term",
        "The highest Raft term the member knows.",
        |status| status.term,
    ),
    (
        "quorate_commit_index",
        "The last log index known to be committed.",
        |status| status.commit_index,
    ),
    ("quorate_applied_index", "The last log index applied.", |status| {
        status.applied_index
    }),
    (
        "quorate_first_log_index",
        "The first log index still held.",
        |status| status.first_log_index,
    ),
    ("quorate_last_log_index", "The last log index held.", |status| {
        status.last_log_index
    }),
    (
        "quorate_snapshot_index",
        "The last log index of the newest snapshot.",
        |status| status.snapshot_index,
    ),
    ("quorate_members", "Members of the group.", |status| {
        count(status.members.iter())
    }),
    ("quorate_voters", "Members that vote.", |status| {
        count(status.members.iter().filter(|member| member.voter))
    }),
    (
        "quorate_leader_known",
        "1 when the member knows a leader.",
        |status| status.leader.is_some().into(),
    ),
    (
        "quorate_alarm",
        "1 when the member has an alarm; its status says why.",
        |status| status.alarm.is_some().into(),
    ),
];

#[cfg(test)]
mod tests {
    use replication::MemberInfo;

    use super::*;

    fn status(role: Role) -> NodeStatus {
        let member = |id, voter, matched_index| MemberInfo {
            id,
            name: format!("tftp-{id}"),
            peer_address: String::new(),
            admin_address: String::new(),
            voter,
            matched_index,
            away: None,
        };
        NodeStatus {
            group_id: None,
            node_id: Some(1),
            role,
            term: 7,
            commit_index: 90,
            applied_index: 89,
            first_log_index: 2,
            last_log_index: 100,
            snapshot_index: 1,
            leader: Some(1),
            serving: true,
            ready: true,
            cut_off: false,
            promise: std::time::Duration::from_millis(200),
            members: vec![
                member(1, true, Some(100)),
                member(2, true, (role == Role::Leader).then_some(60)),
                member(3, false, None),
            ],
            alarm: None,
            peer_certificates: None,
            succession: None,
        }
    }

    /// A scrape as series and values. The order of labels means nothing and is not stable: here they are
    /// sorted.
    fn series(text: &str) -> BTreeMap<String, f64> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines
            .map(|line| {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap();
                let mut labels: Vec<&str> = labels.split(',').collect();
                labels.sort_unstable();
                assert!(
                    labels.contains(&r#"member="tftp-0""#) && labels.contains(&r#"service="tftp""#),
                    "{line}"
                );
                labels.retain(|label| !label.starts_with("member=") && !label.starts_with("service="));
                (format!("{name}{{{}}}", labels.join(",")), value.parse().unwrap())
            })
            .collect()
    }

    #[test]
    fn scrape_names_every_metric_with_service_and_member() {
        let metrics = Metrics::new(ServiceKind::Tftp, "tftp-0", "unknown").unwrap();
        let text = metrics.render(&status(Role::Leader), true).unwrap();
        let series = series(&text);
        for (name, value) in [
            ("quorate_role{role=\"leader\"}", 1.0),
            ("quorate_role{role=\"follower\"}", 0.0),
            ("quorate_role{role=\"learner\"}", 0.0),
            ("quorate_role{role=\"candidate\"}", 0.0),
            ("quorate_term{}", 7.0),
            ("quorate_commit_index{}", 90.0),
            ("quorate_applied_index{}", 89.0),
            ("quorate_first_log_index{}", 2.0),
            ("quorate_last_log_index{}", 100.0),
            ("quorate_snapshot_index{}", 1.0),
            ("quorate_members{}", 3.0),
            ("quorate_voters{}", 2.0),
            ("quorate_serving{}", 1.0),
            ("quorate_leader_known{}", 1.0),
            ("quorate_ready{}", 1.0),
            ("quorate_alarm{}", 0.0),
            ("quorate_member_lag_entries{peer=\"tftp-1\"}", 0.0),
            ("quorate_member_lag_entries{peer=\"tftp-2\"}", 40.0),
            (
                concat!(
                    "quorate_build_info{commit=\"",
                    "unknown",
                    "\",version=\"",
                    env!("CARGO_PKG_VERSION"),
                    "\"}"
                ),
                1.0,
            ),
        ] {
            assert_eq!(series.get(name), Some(&value), "{name}");
        }
        assert!(series["process_resident_memory_bytes{}"] > 100_000.0);
        assert!(series["process_open_fds{}"] > 2.0);
        assert!(series["process_cpu_seconds_total{}"] > 0.0);
        assert!(
            text.contains("# TYPE process_cpu_seconds_total counter"),
            "{text}"
        );
    }

    #[test]
    fn deposed_leader_stops_reporting_lag() {
        let metrics = Metrics::new(ServiceKind::Tftp, "tftp-0", "unknown").unwrap();
        metrics.render(&status(Role::Leader), true).unwrap();
        let series = series(&metrics.render(&status(Role::Follower), false).unwrap());
        assert_eq!(series.get("quorate_member_lag_entries{peer=\"tftp-2\"}"), None);
        assert_eq!(series["quorate_role{role=\"leader\"}"], 0.0);
        assert_eq!(series["quorate_ready{}"], 0.0);
    }

    #[test]
    fn an_edge_cache_has_no_serving_metric() {
        let metrics = Metrics::new(ServiceKind::Tftp, "tftp-0", "unknown").unwrap();
        let told = |role| series(&metrics.render(&status(role), true).unwrap());
        assert_eq!(told(Role::Leader).get("quorate_serving{}"), Some(&1.0));
        assert_eq!(told(Role::Cache).get("quorate_serving{}"), None);
    }

    #[test]
    fn services_add_their_own_collectors() {
        let metrics = Metrics::new(ServiceKind::Tftp, "tftp-0", "unknown").unwrap();
        let own = IntGauge::new("quorate_tftp_sessions", "Running transfers.").unwrap();
        metrics.registry().register(Box::new(own)).unwrap();
        let repairs = replication::Repairs::new(Default::default(), "/".as_ref());
        watch_disk("/".into(), repairs, metrics.registry()).unwrap();
        let series = series(&metrics.render(&status(Role::Leader), true).unwrap());
        assert_eq!(series["quorate_tftp_sessions{}"], 0.0);
        assert!(series["quorate_disk_size_bytes{}"] > series["quorate_disk_free_bytes{}"]);
    }

    #[test]
    fn filter_for_the_agent_covers_its_library_crates() {
        let shows_debug = |filter, target| {
            log_filter(filter)
                .unwrap()
                .would_enable(target, &tracing::Level::DEBUG)
        };
        for target in [
            "backup::etcd",
            "outbound::retry",
            "tftp_sources::http",
            "keys::rotation",
        ] {
            assert!(shows_debug("info,quorate_agent=debug", target), "{target}");
            assert!(!shows_debug("info", target), "{target}");
        }
        assert!(!shows_debug("info,quorate_agent=debug", "tftp_server"));
        assert!(shows_debug("info,tftp=debug", "tftp_server::leader"));
        assert!(shows_debug("info,tftp::server=debug", "tftp_server::leader"));
        assert!(!shows_debug(
            "quorate_agent=debug,outbound=warn",
            "outbound::retry"
        ));
        assert!(!shows_debug(
            "debug,quorate_agent::outbound=warn",
            "outbound::retry"
        ));
    }
}
