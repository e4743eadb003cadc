//! `kubectl-quorate`, the `kubectl quorate` plugin: inspects, diagnoses and operates groups in Kubernetes.

mod agent;
mod backup;
mod commands;
mod doctor;
#[cfg(test)]
mod fixture;
mod gather;
mod inspect;
mod logs;
mod port_forward;
mod recover;
mod replace;
mod restore;
mod retry;
mod rotate_token;
mod tree;
mod view;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand, ValueEnum};
use kube::Client;

use crate::doctor::{Cluster, Finding, Verdict};
use crate::gather::Selection;
use crate::port_forward::ClusterArgs;
use crate::view::Group;

/// Inspect, diagnose and operate Quorate groups in Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "kubectl-quorate", bin_name = "kubectl quorate", version = env!("BUILD_VERSION"))]
#[command(
    after_help = "`kubectl quorate NAME COMMAND...` runs a command of quorate-agent against the group NAME, such as \
                        `store kv get colour`\nor `boot files put kernel`. `kubectl quorate NAME --help` lists them."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The namespace; by default that of the current context.
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
    /// Select resources in all namespaces.
    #[arg(short = 'A', long, global = true, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// The output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Human-readable text.
    Text,
    /// One JSON value.
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show groups as trees: leader, epochs, members with role, node and lag.
    Status {
        /// The resources: `boot`, `tftp/boot` or `TftpCluster/boot`; by default all in the namespace.
        names: Vec<String>,
    },
    /// Print the name of the leader's pod.
    Leader {
        /// Name of the resource.
        name: String,
    },
    /// Transfer leadership to another member. TCP clients of a virtual IP, such as chat users, must reconnect.
    Transfer {
        /// Name of the resource.
        name: String,
        /// The pod that should become leader; by default the leader chooses one.
        #[arg(long, value_name = "POD")]
        to: Option<String>,
    },
    /// Replace the admin token with a random one, without restarting a pod. It takes up to four minutes.
    RotateToken {
        /// Name of the resource.
        name: String,
    },
    /// Pause reconciliation of a resource, so that the operator changes nothing.
    Pause {
        /// Name of the resource.
        name: String,
    },
    /// Resume reconciliation of a paused resource.
    Resume {
        /// Name of the resource.
        name: String,
    },
    /// Back up a running key-value store or hub to a local file.
    Backup {
        /// Name of the resource.
        name: String,
        /// The file to write. It appears only when it is complete and verified.
        file: std::path::PathBuf,
    },
    /// Restore a new group from a backup, and wait until it runs.
    Restore(restore::Args),
    /// Disaster recovery: create a new group from a surviving member of a group that has lost its quorum.
    Recover(recover::Args),
    /// Replace a member, and delete its volume. One that works stays until a successor has caught up.
    Replace(replace::Args),
    /// Print the logs of all members, each line prefixed with its pod's name.
    Logs(logs::Args),
    /// Check the cluster and its groups for problems, and suggest fixes.
    ///
    /// The exit code is 1 if there is a problem.
    Doctor {
        /// The resources: `boot`, `tftp/boot` or `TftpCluster/boot`; by default all in the namespace.
        names: Vec<String>,
        /// Also list the checks that pass.
        #[arg(short, long)]
        verbose: bool,
    },
    /// Preview what an upgrade of the chart would do to each group.
    ///
    /// The exit code is 1 if there is a problem. The upgrade itself is done by `helm upgrade`.
    Upgrade {
        /// The resources: `boot`, `tftp/boot` or `TftpCluster/boot`; by default all in the namespace.
        names: Vec<String>,
        /// Only report what would happen.
        #[arg(long, required = true)]
        check: bool,
    },
    /// A group's name, and a command of the agent.
    #[command(external_subcommand)]
    Agent(Vec<OsString>),
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    rustls::crypto::ring::default_provider().install_default().ok();
    let client = arguments.cluster.connect().await?;
    let namespace = (!arguments.all_namespaces).then(|| {
        let own = arguments.namespace.clone();
        own.unwrap_or_else(|| client.default_namespace().to_owned())
    });
    let select = |names: Vec<String>| Selection {
        namespace: namespace.clone(),
        names,
    };
    let output = arguments.output;
    match arguments.command {
        Command::Status { names } => status(&client, &select(names), output).await?,
        Command::Doctor { names, verbose } => {
            let show = DisplayOptions { output, verbose };
            return diagnose(&client, &select(names), doctor::examine, show).await;
        }
        Command::Upgrade { names, check: _ } => {
            let show = DisplayOptions {
                output,
                verbose: true,
            };
            return diagnose(&client, &select(names), doctor::examine_upgrade, show).await;
        }
        Command::Leader { name } => leader(&client, &select(vec![name]), output).await?,
        Command::Transfer { name, to } => {
            let output = commands::transfer(&client, &select(vec![name]), to.as_deref()).await?;
            print(&format!("{output}\n"));
        }
        Command::RotateToken { name } => rotate_token::rotate(&client, &select(vec![name]), print).await?,
        Command::Pause { name } => print(&commands::pause(&client, &select(vec![name]), true).await?),
        Command::Resume { name } => print(&commands::pause(&client, &select(vec![name]), false).await?),
        Command::Backup { name, file } => {
            print(&backup::backup(&client, &select(vec![name]), &file).await?);
        }
        Command::Restore(args) => {
            print(&restore::restore(&client, namespace.clone(), &args).await?);
        }
        Command::Recover(args) => {
            print(&recover::recover(&client, &select(vec![args.name.clone()]), &args).await?);
        }
        Command::Replace(args) => {
            print(&replace::replace(&client, &select(vec![args.name.clone()]), &args).await?)
        }
        Command::Agent(words) => {
            let (name, command) = words.split_first().context("a group's name is missing")?;
            return agent::run(
                &client,
                &select(vec![name.to_string_lossy().into_owned()]),
                command,
            )
            .await;
        }
        Command::Logs(args) => {
            let selection = select(vec![args.name.clone()]);
            logs::logs(&client, &selection, &args, &mut |line| print(line)).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn leader(client: &Client, selection: &Selection, output: Output) -> anyhow::Result<()> {
    let group = commands::one_with_leader(client, selection).await?;
    let leader = commands::leader(&group)?;
    match output {
        Output::Text => print(&format!("{}\n", leader.status.name)),
        Output::Json => print_json(&serde_json::json!({
            "name": leader.status.name,
            "epoch": leader.epoch.to_string(),
            "nodeId": leader.status.node_id,
        }))?,
    }
    Ok(())
}

async fn status(client: &Client, selection: &Selection, output: Output) -> anyhow::Result<()> {
    let groups = gather::groups(client, gather::find(client, selection).await?).await;
    if output == Output::Json {
        return print_json(&serde_json::json!({ "groups": groups }));
    }
    if groups.is_empty() {
        let scope = selection.namespace.as_deref().unwrap_or("any namespace");
        print(&format!(
            "there are no groups in {scope}; use -A for all namespaces\n"
        ));
    }
    for (index, group) in groups.iter().enumerate() {
        let gap = if index == 0 { "" } else { "\n" };
        print(&format!("{gap}{}", tree::tree(group)));
    }
    Ok(())
}

/// How findings are shown.
#[derive(Clone, Copy)]
struct DisplayOptions {
    output: Output,
    /// Whether to list the checks that pass, too.
    verbose: bool,
}

/// Fetches the state of the cluster and its groups, and prints the findings of `examine`.
async fn diagnose(
    client: &Client,
    selection: &Selection,
    examine: fn(&Cluster, &[Group]) -> Vec<Finding>,
    show: DisplayOptions,
) -> anyhow::Result<ExitCode> {
    let groups = async {
        let found = gather::find(client, selection).await?;
        anyhow::Ok(gather::groups(client, found).await)
    };
    let (cluster, groups) = tokio::join!(inspect::cluster(client), groups);
    let groups = groups?;
    let findings = examine(&cluster, &groups);
    match show.output {
        Output::Text => print(&doctor::render(&findings, groups.len(), show.verbose)),
        Output::Json => print_json(&serde_json::json!({ "findings": findings }))?,
    }
    let is_broken = findings.iter().any(|finding| finding.verdict == Verdict::Problem);
    Ok(if is_broken {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn print_json(value: &serde_json::Value) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(value).context("writing JSON")?;
    print(&format!("{text}\n"));
    Ok(())
}

/// Prints text. If the reader closes the pipe early, as `head` does, the process exits quietly.
fn print(text: &str) {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    if out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}
