//! Upgrades a running group of each service, member by member. In every mixed state each member leads once, clients
//! write through all members, and everything stored before must be there.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::pid;
use e2e::process::signal;
use e2e::stored::{
    check_adc, check_etcd, check_restored_kv, check_tftp, prepare, store_adc, store_kv, store_kv_owned,
    store_tftp, use_lease,
};
use e2e::{Group, program};
use operator_api::config::ServiceKind;
use rustix::process::Signal;

/// Upgrades groups from one agent to another. `QUORATE_AGENT` must name a scratch file: it is overwritten with each of
/// them in turn, as a package manager would do.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The agent binary to upgrade from.
    from: PathBuf,
    /// The agent binary to upgrade to.
    to: PathBuf,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    ensure!(
        std::env::var_os("QUORATE_AGENT").is_some(),
        "QUORATE_AGENT must name a scratch file"
    );
    for service in ServiceKind::ALL {
        install(&arguments.from)?;
        let mut group = prepare(service)?;
        group.launch()?;
        store(&mut group, service)?;
        install(&arguments.to)?;
        for upgraded in 1..=pids(&group)?.len() {
            restart(&group, upgraded - 1)?;
            let before = pids(&group)?;
            for member in group.statuses().into_iter().flatten() {
                group.let_lead(&member.name)?;
                let state = format!("{service}: {upgraded} upgraded, {} leads", member.name);
                write_and_check(&group, service).with_context(|| state.clone())?;
                println!("{state}");
            }
            ensure!(pids(&group)? == before, "{service}: a member has ended");
        }
    }
    Ok(())
}

/// Replaces the binary that `quorate-agent local` starts members from.
fn install(agent: &Path) -> anyhow::Result<()> {
    let installed = program::agent()?;
    let aside = installed.with_extension("new");
    std::fs::copy(agent, &aside).with_context(|| format!("copying {}", agent.display()))?;
    std::fs::rename(aside, installed).context("replacing the agent")
}

fn pids(group: &Group) -> anyhow::Result<Vec<u32>> {
    group.all_ready()?;
    let statuses = group.statuses().into_iter();
    statuses
        .map(|status| pid(&status.context("a member does not respond")?))
        .collect()
}

fn restart(group: &Group, index: usize) -> anyhow::Result<()> {
    let old = pids(group)?[index];
    signal(old, Signal::TERM)?;
    eventually("the member runs again", DEADLINE, || {
        ensure!(pids(group)?[index] != old, "the old process still runs");
        Ok(())
    })
}

fn store(group: &mut Group, service: ServiceKind) -> anyhow::Result<()> {
    match service {
        ServiceKind::Tftp => store_tftp(group),
        ServiceKind::Adc => store_adc(group),
        ServiceKind::Kv => {
            store_kv_owned(group)?;
            store_kv(group)
        }
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    }
}

fn write_and_check(group: &Group, service: ServiceKind) -> anyhow::Result<()> {
    match service {
        ServiceKind::Tftp => store_tftp(group).and_then(|()| check_tftp(group)),
        // Each login is an entry of the log.
        ServiceKind::Adc => check_adc(group),
        ServiceKind::Kv => {
            group.kv_member_ports().into_iter().try_for_each(use_lease)?;
            check_restored_kv(group)?;
            check_etcd(group)
        }
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    }
}
