//! `quorate-agent local` and `restore`: run a whole group of each service on one machine, without Kubernetes.
//!
//! Every member is a separate process of this binary (`run --config FILE`), so killing one tests a real failure.
//! `local` plays the orchestrator: it binds the ports, restarts the processes, changes the membership, and shows the
//! members' status. It serves no clients itself.

mod agent;
pub mod directory;
mod driver;
mod flags;
mod layout;
mod listener;
mod membership;
mod options;
pub mod restore;
pub mod screen;
mod service;
pub mod signals;
mod supervisor;
mod trial;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use member::group;
use member::service::agent;
use operator_api::config::{Durability, ServiceKind, Timing};
use operator_api::membership::Initialization;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::output;
use agent::MemberTemplate;
use directory::Directory;
use driver::Driver;
use flags::ServiceFlags;
use layout::{Choices, Layout};
use options::Options;
use screen::Screen;
use service::Service;
use signals::Signals;
use supervisor::Order;

/// The arguments of `quorate-agent local`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The services to run; by default all that this binary was built with.
    #[arg(value_name = "SERVICE", value_parser = service_parser(), help_heading = None)]
    services: Vec<ServiceKind>,
    /// The number of members in each group: 1, 3, 5 or 7. By default the value saved in --dir, or 3.
    #[arg(long, value_name = "N", value_parser = parse_replicas)]
    replicas: Option<u16>,
    /// The directory for the members' data; by default a temporary one, which is removed on exit.
    ///
    /// The groups' options are saved there too, except --tftp-root and --restore, and are the defaults of later starts.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The admin port of the first TFTP member. By default the value saved in --dir, or 9401.
    ///
    /// The other members use the next ports. The key-value store's ports start 10 higher, and the hub's 20 higher. The
    /// port of an existing group cannot change.
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// The peer port of the first TFTP member. By default the value saved in --dir, or 7401.
    ///
    /// The other members' ports follow as with --admin-port, and cannot change either.
    #[arg(long, value_name = "PORT")]
    peer_port: Option<u16>,
    /// When a write is acknowledged. By default the value saved in --dir, or `strict`.
    ///
    /// `strict`: after a majority has fsynced it, so it survives a power failure. `relaxed`: after a majority has
    /// written it, so it survives killed processes.
    #[arg(long, value_parser = durability_parser())]
    durability: Option<Durability>,
    /// The election timers. By default the value saved in --dir, or `lan`.
    ///
    /// `lan`: failover in about 0.3 s. `edge`: in about 1 s, for slow or lossy links.
    #[arg(long, value_parser = timing_parser())]
    timing: Option<Timing>,
    /// The members' log filter: `warn`, `info` (the default), `info,tftp=debug`.
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Discard the options saved in --dir. Its data and its members are kept.
    #[arg(long)]
    forget_options: bool,
    /// Restore a group from this backup or etcd snapshot. The group of that service must not exist in --dir yet.
    #[arg(long, value_name = "FILE")]
    restore: Option<PathBuf>,
    /// Print one line of JSON for each change instead of the table.
    #[arg(long)]
    json: bool,
    #[command(flatten, next_help_heading = "Options of the services")]
    of_services: ServiceFlags,
}

/// Runs the groups until Ctrl-C.
pub async fn run(args: Args) -> anyhow::Result<()> {
    validate(&args)?;
    // Catch signals first, so that a signal during startup leaves nothing behind.
    let mut signals = Signals::catch()?;
    // Lock the directory before binding ports, so that a second start reports the running group, not a taken port.
    let directory = Arc::new(Directory::open(args.dir.as_deref())?);
    let outcome = run_in(&directory, &args, Screen::new(args.json), &mut signals).await;
    directory.close().and(outcome)
}

/// Like [`run`], in a directory that the caller has opened.
pub async fn run_in(
    directory: &Arc<Directory>,
    args: &Args,
    screen: Screen,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    let mut drivers = Vec::new();
    for kind in args.kinds() {
        drivers.push(prepare(directory, kind, args, &screen)?);
    }
    // Nothing is written before every port is known to be free.
    directory.make_secrets()?;
    let kept = if directory.is_temporary() {
        "removed on exit; --dir DIR keeps them"
    } else {
        "kept for the next start"
    };
    screen.say(&format!(
        "the members' data and logs are in {} ({kept})",
        directory.path().display()
    ));
    let (orders, order) = watch::channel(Order::Run);
    let mut groups = JoinSet::new();
    for driver in drivers {
        groups.spawn(driver.start()?.run(order.clone()));
    }
    if let Err(error) = group::announce(directory.path()) {
        // Only warn: the disk may be full, and the groups run without the pointer file that lets other commands find
        // them.
        writeln!(
            output::stderr(),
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
                    // When one group fails, stop the others.
                    orders.send_modify(|order| *order = (*order).max(Order::Stop));
                    outcome = outcome.and(ended.context("a group's task panicked").flatten());
                }
            },
        }
    }
    group::remove_pointer();
    outcome
}

/// Binds a group's ports and reads its settings, without starting it.
fn prepare(
    directory: &Arc<Directory>,
    kind: ServiceKind,
    args: &Args,
    screen: &Screen,
) -> anyhow::Result<Driver> {
    let mut options = Options::chosen(kind, args)?;
    if !args.forget_options {
        options = options.or(layout::saved_options(directory, kind)?);
    }
    let own_args = flags::local(kind)?;
    let listen = options.listen(kind);
    let client = listener::bind(kind, listen, own_args.port_option(listen))?;
    let mut sockets = vec![client.socket];
    if kind.has_web() {
        match listener::bind_web(client.address, own_args.port_option(listen)) {
            Ok(socket) => sockets.push(socket),
            Err(error) => screen.say(&format!("{kind} runs without HTTP: {error:#}")),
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
    let template = MemberTemplate {
        program: std::env::current_exe().context("finding the path of this binary")?,
        timing: options.timing.unwrap_or_default(),
        durability: options.durability.unwrap_or_default(),
        log_level: options.log_level.clone().unwrap_or_else(|| LOG_LEVEL.to_owned()),
        service: Service {
            kind,
            client: client.address,
            has_web: sockets.len() > 1,
            root: own_args
                .root(&args.of_services.0)
                .map(std::path::absolute)
                .transpose()?,
            own: options.own,
            password_key_file: directory.password_key_file(),
        },
        sockets,
        restore_from,
    };
    Driver::prepare(layout, template, screen.clone())
}

/// The absolute path of `--restore`, if that is a backup of the service `kind`.
fn restored(kind: ServiceKind, args: &Args) -> anyhow::Result<Option<PathBuf>> {
    let Some(file) = &args.restore else {
        return Ok(None);
    };
    let service = backup::service_of(&backup::load(file)?.header)?;
    agent().service(service)?;
    ensure!(
        args.kinds().contains(&service),
        "--restore {}: it is a backup of a {service} group, but that service is not being started",
        file.display()
    );
    Ok((service == kind).then(|| std::path::absolute(file)).transpose()?)
}

impl Args {
    /// The services to run, without duplicates, in display order.
    fn kinds(&self) -> Vec<ServiceKind> {
        let all = agent().services.iter().map(|service| service.kind());
        all.filter(|kind| self.services.is_empty() || self.services.contains(kind))
            .collect()
    }
}

/// Checks what the parser cannot, before anything is started or written.
fn validate(args: &Args) -> anyhow::Result<()> {
    for service in &args.services {
        agent().service(*service)?;
    }
    for built in agent().services {
        if let Some(root) = built.local().root(&args.of_services.0) {
            let service = built.kind();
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
                "--{service}-root {}: clients would get the group's token and data, which are in {}: give a \
                 --dir outside this root",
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
            "a group must have 1, 3, 5 or 7 members: an even number tolerates no more failures than the odd \
             number below it"
                .to_owned(),
        ),
    }
}

fn service_parser() -> impl TypedValueParser<Value = ServiceKind> {
    PossibleValuesParser::new(ServiceKind::known().map(ServiceKind::name))
        .try_map(|name| name.parse::<ServiceKind>())
}

fn durability_parser() -> impl TypedValueParser<Value = Durability> {
    named([("strict", Durability::Strict), ("relaxed", Durability::Relaxed)])
}

fn timing_parser() -> impl TypedValueParser<Value = Timing> {
    named([("lan", Timing::Lan), ("edge", Timing::Edge)])
}

/// A parser for a fixed set of named values, which `--help` and errors list.
fn named<T, const N: usize>(values: [(&'static str, T); N]) -> impl TypedValueParser<Value = T>
where
    T: Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(values.each_ref().map(|(name, _)| *name)).try_map(move |text| {
        let value = values.iter().find(|(name, _)| *name == text);
        value.map(|(_, value)| value.clone()).ok_or("unknown name")
    })
}

/// The members' default log filter.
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

    /// The flags come from the services, so the tests need the real ones.
    pub(super) fn install_services() {
        let services: &[&dyn member::service::Service] = &[&tftp::BootServer, &kv::Store, &adc::Hub];
        member::service::Agent { services, ..agent() }.install();
    }

    fn parse(arguments: &[&str]) -> Result<Args, String> {
        install_services();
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
