//! `quorate-agent boot`: boots machines over the network. With a group, it stores a profile there and exits. Without
//! one, it first starts a temporary member with ProxyDHCP, and then prints the requests until Ctrl-C.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Parser;
use cli::change::Changes;
use cli::local::directory::Directory;
use cli::local::screen::Screen;
use cli::local::signals::Signals;
use cli::target::Target;
use operator_api::admin::devices::DevicesQuery;
use operator_api::config::ServiceKind;
use serde_json::json;
use tokio::time::sleep;

use crate::commands::boot::{Profile, ProfileArgs};
use crate::commands::profiles::{WHY_ANSWER_ALL, needs_answer_all};

/// How often the member is asked for new requests.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `quorate-agent boot`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    profile: ProfileArgs,
    /// Run a temporary boot server, even if a group is found on this machine.
    #[arg(long, conflicts_with_all = ["dir", "admin", "check"])]
    standalone: bool,
    /// Without a group: answer all machines, as `--device default` and serial numbers need.
    #[arg(long)]
    answer_all: bool,
    /// Without a group: serve only the network of this address of this machine. Default: all its networks.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<Ipv4Addr>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    changes: Changes,
}

/// Stores the profile. Without a group, also serves it until Ctrl-C.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    if !args.standalone && args.target.has_group(ServiceKind::Tftp) {
        ensure!(
            !args.answer_all && args.listen.is_none(),
            "--answer-all and --listen need --standalone: a group has the option `proxyDhcp` in its configuration"
        );
        let leader = args.target.leader(ServiceKind::Tftp)?;
        let (order, devices) = (args.profile.order, args.profile.devices.clone());
        cli::progress::shown(args.profile.prepare().await?.store(leader.clone(), &args.changes)).await?;
        return order.finish(&leader, &devices, &args.changes).await;
    }
    ensure!(
        !args.changes.check && args.profile.order.wait_for_end.is_none(),
        "--check and --wait-for-end need a group, and this machine has none"
    );
    let devices = &args.profile.devices;
    ensure!(!devices.is_empty(), "name the machines to boot with --device");
    ensure!(
        args.answer_all || !devices.iter().any(needs_answer_all),
        "{WHY_ANSWER_ALL}: add --answer-all"
    );
    let profile = args.profile.prepare().await?;
    let mut signals = Signals::catch()?;
    let (directory, screen) = (Arc::new(Directory::open(None)?), Screen::lines());
    let served = async {
        let member = member(directory.path(), args.listen, args.answer_all)?;
        let target = args.target.in_dir(directory.path().to_owned());
        let mut group = std::pin::pin!(cli::local::run_in(
            &directory,
            &member,
            screen.clone(),
            &mut signals
        ));
        tokio::select! {
            biased;
            ended = &mut group => ended.context("running the boot server, which needs port 69"),
            Err(error) = serve(profile, args.listen, &target, &screen) => {
                // Stop as on Ctrl-C, so that the member has exited before its directory is removed.
                rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM)?;
                group.await.and(Err(error))
            }
        }
    };
    let outcome = served.await;
    directory.close().and(outcome).map(|()| ExitCode::SUCCESS)
}

/// The arguments with which `quorate-agent local` runs the boot server.
fn member(directory: &Path, listen: Option<Ipv4Addr>, answer_all: bool) -> anyhow::Result<cli::local::Args> {
    #[derive(Parser)]
    struct Local {
        #[command(flatten)]
        args: cli::local::Args,
    }
    let options = directory.join("boot-options.json");
    let text = json!({"proxyDhcp": {"answerAll": answer_all}}).to_string();
    std::fs::write(&options, text).with_context(|| format!("writing {}", options.display()))?;
    let address = listen.unwrap_or(Ipv4Addr::UNSPECIFIED);
    let listen = SocketAddr::from((address, ServiceKind::Tftp.service_port()));
    let words = format!("local tftp --replicas 1 --tftp-listen {listen} --tftp-options");
    Ok(Local::try_parse_from(words.split(' ').map(Path::new).chain([&*options]))?.args)
}

/// Stores the profile, and then prints each request when its state changes.
async fn serve(
    profile: Profile,
    listen: Option<Ipv4Addr>,
    target: &Target,
    screen: &Screen,
) -> anyhow::Result<Infallible> {
    // `local` writes the group's description while it starts, and ends if that fails.
    let leader = loop {
        match target.leader(ServiceKind::Tftp) {
            Ok(leader) => break leader,
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    };
    profile.store(leader.clone(), &Changes::default()).await?;
    // No other member could take over, so an alarm of ProxyDHCP means that no machine would boot.
    let alarm = leader.status().await?.detail.and_then(|detail| detail.alarm);
    if let Some(alarm) = alarm.filter(|alarm| alarm.contains("ProxyDHCP cannot answer")) {
        bail!("{alarm}");
    }
    let port = ServiceKind::Tftp.service_port();
    let listen = listen.filter(|address| !address.is_unspecified());
    for address in listen.map_or_else(crate::commands::boot::own_addresses, |address| vec![address]) {
        screen.say(&format!("serving tftp://{address}/ and http://{address}:{port}/"));
    }
    screen.say("ready: start the machines with network boot; Ctrl-C stops the server");
    let mut printed = BTreeSet::new();
    loop {
        sleep(POLL_INTERVAL).await;
        // `local` restarts a member that has died, and reports that.
        let Ok(history) = crate::commands::devices::fetch(&leader, &DevicesQuery::default()).await else {
            continue;
        };
        let before = std::mem::take(&mut printed);
        for device in history.devices.iter().rev() {
            for request in device.requests.iter().filter(|request| request.end != "started") {
                let [time, protocol, name, _, bytes, result] = crate::commands::devices::row(request);
                let key = (request.unix_ms, name.clone());
                if !before.contains(&key) {
                    screen.say(&format!(
                        "{time}  {}  {protocol} {name}  {bytes}  {result}",
                        device.label()
                    ));
                }
                printed.insert(key);
            }
        }
    }
}
