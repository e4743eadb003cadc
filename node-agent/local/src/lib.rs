//! The embedded default: a whole group of each service on one machine, without Kubernetes.
//!
//! Every member is a real process of this program (`run --config FILE`), so that killing one tests a real
//! failure. `local` does what a cluster would do: it claims the ports, keeps the processes running, changes
//! the group's membership, and shows the state of the members. It serves no clients itself.

mod agent;
mod directory;
mod driver;
mod import;
mod layout;
mod listener;
mod membership;
mod options;
pub mod restore;
mod screen;
mod service;
pub mod services;
mod signals;
mod supervisor;
mod trial;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::builder::PossibleValuesParser;
use clap::builder::TypedValueParser;
use cli::group;
use operator_api::config::{Durability, ServiceKind, Timing};
use operator_api::membership::Initialization;
use tokio::sync::watch;
use tokio::task::JoinSet;

use agent::Agent;
use directory::Directory;
use driver::Driver;
use layout::{Choices, Layout};
use options::Options;
use screen::Screen;
use service::Service;
use services::LocalArgs;
use signals::Signals;
use supervisor::Order;

/// What `quorate-agent local` takes.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The services to run; all of them when none is named.
    #[arg(value_name = "SERVICE", value_parser = service_parser())]
    services: Vec<ServiceKind>,
    /// How many members each group has: 1, 3, 5 or 7. By default what --dir remembers, else 3.
    #[arg(long, value_name = "N", value_parser = parse_replicas)]
    replicas: Option<u16>,
    /// The directory that keeps the members' data; by default a temporary one, which is removed at the end.
    ///
    /// It also remembers the options of the groups, except --tftp-root and --restore: a later start that
    /// leaves one out has it as before.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    of_services: LocalArgs,
    /// The admin port of the first TFTP member. By default 9401, or what --dir remembers.
    ///
    /// The other members have the next ports. Those of the key-value store begin 10 higher, those of the hub
    /// 20 higher. The port of an existing group cannot change.
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// The first TFTP member's port for its peers. By default 7401, or what --dir remembers.
    ///
    /// The other members' ports follow as with --admin-port, and cannot change either.
    #[arg(long, value_name = "PORT")]
    peer_port: Option<u16>,
    /// When a write counts as stored. By default `strict`, or what --dir remembers.
    ///
    /// `strict`: a majority has synced it to disk, so that it survives power cuts. `relaxed`: a majority has
    /// written it, so that it survives killed processes.
    #[arg(long, value_parser = durability_parser())]
    durability: Option<Durability>,
    /// The election timers. By default `lan`, or what --dir remembers.
    ///
    /// `lan`: a new leader after about 0.3 s. `edge`: after about 1 s, for slow or lossy links.
    #[arg(long, value_parser = timing_parser())]
    timing: Option<Timing>,
    /// Which lines the members write to their logs: `warn`, `info` (the default), `info,tftp=debug`.
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Forget the options that earlier starts with this --dir chose; its data and its members stay.
    #[arg(long)]
    forget_options: bool,
    /// A backup, or a snapshot of etcd, with which the group of its service begins; that group must not exist in --dir yet.
    #[arg(long, value_name = "FILE")]
    restore: Option<PathBuf>,
    /// Print one line of JSON for each change instead of the table.
    #[arg(long)]
    json: bool,
}

/// Runs the groups until ctrl-C.
pub async fn run(args: Args) -> anyhow::Result<()> {
    validate(&args)?;
    // Signals are caught before anything else, so that one during the start leaves nothing behind.
    let mut signals = Signals::catch()?;
    // The directory comes before the ports: a second start of the same group must fail because the group runs
    // already, and not because a port is taken.
    let directory = Arc::new(Directory::open(args.dir.as_deref())?);
    let outcome = run_in(&directory, &args, &mut signals).await;
    directory.close().and(outcome)
}

async fn run_in(directory: &Arc<Directory>, args: &Args, signals: &mut Signals) -> anyhow::Result<()> {
    let screen = Screen::new(args.json);
    let mut drivers = Vec::new();
    for kind in args.kinds() {
        drivers.push(prepare(directory, kind, args, &screen)?);
    }
    // Nothing is written before every port is known to be free.
    directory.make_secrets()?;
    let (orders, order) = watch::channel(Order::Run);
    let mut groups = JoinSet::new();
    for driver in drivers {
        groups.spawn(driver.start()?.run(order.clone()));
    }
    if let Err(error) = group::announce(directory.path()) {
        // The disk may be full. The groups do not need the pointer file.
        writeln!(
            std::io::stderr(),
            "other commands need --dir to find this group: {error:#}"
        )
        .ok();
    }
    let mut outcome = Ok(());
    loop {
        tokio::select! {
            () = signals.received() => orders.send_modify(|order| {
                *order = if *order == Order::Run { Order::Stop } else { Order::Kill };
            }),
            ended = groups.join_next() => match ended {
                None => break,
                Some(ended) => {
                    // A group that fails ends the others.
                    orders.send_modify(|order| *order = (*order).max(Order::Stop));
                    outcome = outcome.and(ended.context("a group's task broke").flatten());
                }
            },
        }
    }
    group::withdraw();
    outcome
}

/// Claims the ports of a group and its place in the directory.
fn prepare(
    directory: &Arc<Directory>,
    kind: ServiceKind,
    args: &Args,
    screen: &Screen,
) -> anyhow::Result<Driver> {
    let mut options = Options::chosen(kind, args)?;
    if !args.forget_options {
        options = options.or(layout::remembered_options(directory, kind)?);
    }
    let own_args = args.of_services.of(kind);
    let listen = options.listen(kind);
    let client = listener::bind(kind, listen, own_args.port_option(listen))?;
    let mut sockets = vec![client.socket];
    if kind.has_web() {
        match listener::bind_web(client.address, own_args.port_option(listen)) {
            Ok(socket) => sockets.push(socket),
            Err(error) => screen.say(&format!("{kind} answers no HTTP: {error:#}")),
        }
    }
    let choices = Choices {
        replicas: args.replicas,
        admin_port: args.admin_port,
        peer_port: args.peer_port,
        options: options.clone(),
    };
    let layout = Layout::open(directory, kind, client.address, choices)?;
    let restore_from = restored(kind, args)?;
    ensure!(
        restore_from.is_none() || layout.initialization()? == Initialization::Never,
        "the {kind} group in {} exists already: restore into another --dir",
        directory.path().display()
    );
    let agent = Agent {
        program: std::env::current_exe().context("finding this program's file")?,
        timing: options.timing.unwrap_or_default(),
        durability: options.durability.unwrap_or_default(),
        log_level: options.log_level.clone().unwrap_or_else(|| LOG_LEVEL.to_owned()),
        service: Service {
            kind,
            client: client.address,
            has_web: sockets.len() > 1,
            root: own_args.root().map(std::path::absolute).transpose()?,
            own: options.own,
            password_key_file: directory.password_key_file(),
        },
        sockets,
        restore_from,
    };
    Driver::prepare(layout, agent, screen.clone())
}

/// The backup that the group of the service `kind` begins with, if there is one for it.
fn restored(kind: ServiceKind, args: &Args) -> anyhow::Result<Option<PathBuf>> {
    let Some(file) = &args.restore else {
        return Ok(None);
    };
    let service = backup::service_of(&backup::load(file)?.header)?;
    cli::services::require(service)?;
    ensure!(
        args.kinds().contains(&service),
        "--restore {}: it is a backup of a {service} group, and none is started",
        file.display()
    );
    Ok((service == kind).then(|| std::path::absolute(file)).transpose()?)
}

impl Args {
    /// The services to run, each once, in the order in which they are listed to people.
    fn kinds(&self) -> Vec<ServiceKind> {
        let all = ServiceKind::ALL.into_iter();
        all.filter(|kind| cli::services::is_built(*kind))
            .filter(|kind| self.services.is_empty() || self.services.contains(kind))
            .collect()
    }
}

/// Checks what the parser cannot, before anything is started or written.
fn validate(args: &Args) -> anyhow::Result<()> {
    for service in &args.services {
        cli::services::require(*service)?;
    }
    for service in ServiceKind::ALL {
        if let Some(root) = args.of_services.of(service).root() {
            cli::services::require(service)?;
            ensure!(
                root.is_dir(),
                "--{service}-root {}: there is no such directory",
                root.display()
            );
            let data = std::path::absolute(args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
            // The directory may not be there yet.
            let nearest = data.ancestors().find_map(|dir| dir.canonicalize().ok());
            ensure!(
                !nearest.unwrap_or_default().starts_with(root.canonicalize()?),
                "--{service}-root {}: clients would get the group's token and data, which are in {}: give a --dir outside of it",
                root.display(),
                data.display()
            );
        }
    }
    if let Some(filter) = &args.log_level {
        filter
            .parse::<tracing_subscriber::filter::Targets>()
            .with_context(|| {
                format!("--log-level `{filter}` is not a filter such as `info` or `info,tftp=debug`")
            })?;
    }
    Ok(())
}

fn parse_replicas(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(replicas) if replicas <= layout::REPLICAS_MAX && replicas % 2 == 1 => Ok(replicas),
        _ => Err(
            "a group has 1, 3, 5 or 7 members: one more than an odd number survives no more losses"
                .to_owned(),
        ),
    }
}

fn service_parser() -> impl TypedValueParser<Value = ServiceKind> {
    named(ServiceKind::ALL.map(|service| (service.name(), service)))
}

fn durability_parser() -> impl TypedValueParser<Value = Durability> {
    named([("strict", Durability::Strict), ("relaxed", Durability::Relaxed)])
}

fn timing_parser() -> impl TypedValueParser<Value = Timing> {
    named([("lan", Timing::Lan), ("edge", Timing::Edge)])
}

/// A parser of values by their names, which `--help` and errors list.
fn named<T, const N: usize>(values: [(&'static str, T); N]) -> impl TypedValueParser<Value = T>
where
    T: Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(values.each_ref().map(|(name, _)| *name)).try_map(move |text| {
        let value = values.iter().find(|(name, _)| *name == text);
        value.map(|(_, value)| value.clone()).ok_or("unknown name")
    })
}

/// The log filter of members, unless another one was chosen.
const LOG_LEVEL: &str = "info";

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn parse(arguments: &[&str]) -> Result<Args, String> {
        let all = std::iter::once("local").chain(arguments.iter().copied());
        Cli::try_parse_from(all)
            .map(|cli| cli.args)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn data_is_not_among_the_served_files() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().to_str().unwrap();
        let check = |dir: &str| validate(&parse(&["--tftp-root", root, "--dir", dir]).unwrap());
        let refused = check(&format!("{root}/state")).unwrap_err();
        assert!(refused.to_string().contains("give a --dir outside"), "{refused}");
        check(&format!("{root}-state")).unwrap();
    }

    #[test]
    fn defaults_are_those_of_the_design() {
        let args = parse(&[]).unwrap();
        assert_eq!(args.kinds(), ServiceKind::ALL);
        for (kind, port) in [
            (ServiceKind::Tftp, 6969),
            (ServiceKind::Kv, 2390),
            (ServiceKind::Adc, 1511),
        ] {
            let options = Options::chosen(kind, &args).unwrap();
            assert_eq!(options, Options::default());
            assert_eq!(options.listen(kind), SocketAddr::from(([127, 0, 0, 1], port)));
        }
        validate(&args).unwrap();
    }

    #[test]
    fn choices_are_read() {
        let args = parse(&[
            "tftp",
            "--replicas",
            "5",
            "--tftp-listen",
            "[::1]:69",
            "--timing",
            "edge",
        ])
        .unwrap();
        assert_eq!(args.kinds(), [ServiceKind::Tftp]);
        assert_eq!(args.replicas, Some(5));
        let options = Options::chosen(ServiceKind::Tftp, &args).unwrap();
        assert_eq!(options.listen(ServiceKind::Tftp), "[::1]:69".parse().unwrap());
        assert_eq!(args.timing, Some(Timing::Edge));
    }

    #[test]
    fn service_named_twice_runs_once() {
        let args = parse(&["kv", "tftp", "kv"]).unwrap();
        assert_eq!(args.kinds(), [ServiceKind::Tftp, ServiceKind::Kv]);
    }

    #[test]
    fn even_numbers_of_members_are_refused() {
        for replicas in ["0", "2", "4", "9", "-1", "x"] {
            let error = parse(&[&format!("--replicas={replicas}")]).unwrap_err();
            assert!(error.contains("1, 3, 5 or 7 members"), "{error}");
        }
    }

    #[test]
    fn unknown_names_are_answered_with_the_known_ones() {
        assert!(
            parse(&["ntp"])
                .unwrap_err()
                .contains("[possible values: tftp, kv, adc]")
        );
        let error = parse(&["--durability", "none"]).unwrap_err();
        assert!(error.contains("strict, relaxed"), "{error}");
        assert!(parse(&["--tftp-port", "1", "--tftp-listen", "[::1]:2"]).is_err());
    }

    #[test]
    fn missing_root_is_named_before_anything_starts() {
        let args = parse(&["--tftp-root", "/nonexistent/root"]).unwrap();
        let error = validate(&args).unwrap_err().to_string();
        assert!(error.contains("--tftp-root /nonexistent/root"), "{error}");
        let args = parse(&["--log-level", "info,x=loud"]).unwrap();
        assert!(validate(&args).unwrap_err().to_string().contains("--log-level"));
    }
}
