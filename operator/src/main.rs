//! `quorate-operator`: turns custom resources into replicated services.

mod accepted;
mod addresses;
mod api_server;
mod apply;
mod backups;
mod build;
mod certificates;
mod controller;
mod crds;
mod decoded;
mod election;
mod ip_family;
mod kinds;
mod lapses;
mod members;
mod memory;
mod metrics;
mod names;
mod observe;
mod ownership;
mod plan;
mod records;
mod restores;
mod run;
mod status;
mod validate;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};

/// The Quorate operator: runs highly available TFTP, key-value and chat services on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "quorate-operator", version = env!("BUILD_VERSION"))]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the operator: create and maintain the groups that the cluster's resources describe.
    Run(Box<run::Args>),
    /// Write the CustomResourceDefinitions (CRDs), one file each.
    Crds {
        /// The folder to write to; it is created if it is missing.
        #[arg(long, value_name = "DIR", default_value = "crds")]
        out: PathBuf,
    },
    /// Install or upgrade the CRDs in the cluster. One that has fields which this version lacks is left as it is.
    InstallCrds,
}

fn main() -> anyhow::Result<ExitCode> {
    match Arguments::parse().command {
        Command::Run(args) => runtime()?.block_on(run::run(*args)),
        Command::InstallCrds => runtime()?.block_on(crds::install()).map(|()| ExitCode::SUCCESS),
        Command::Crds { out } => crds::write(&out).map(|()| ExitCode::SUCCESS),
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    rustls::crypto::ring::default_provider().install_default().ok();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(THREADS)
        .enable_all()
        .build()
        .context("starting the async runtime")
}

/// Worker threads. The operator mostly waits, and one thread per CPU would waste memory on large nodes, because the
/// allocator keeps a heap per thread.
const THREADS: usize = 2;
