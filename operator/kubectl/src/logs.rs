//! The logs of all members of a group, in one stream. Does I/O.

use anyhow::Context;
use futures::{AsyncBufReadExt, StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use kube::{Api, Client};

use crate::commands;
use crate::gather::Selection;

/// Arguments of `kubectl quorate logs`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Name of the resource.
    pub name: String,
    /// Stream new lines as they are written.
    #[arg(short, long)]
    follow: bool,
    /// Print the logs of the containers before their last restart.
    #[arg(short, long)]
    previous: bool,
    /// Number of recent lines to print per member; -1 prints all.
    #[arg(
        long,
        default_value_t = 50,
        allow_negative_numbers = true,
        value_name = "LINES"
    )]
    tail: i64,
    /// Print the log of this member only.
    #[arg(long, value_name = "POD")]
    member: Option<String>,
    /// Print the log of the leader only.
    #[arg(long, conflicts_with = "member")]
    leader: bool,
}

/// Prints the logs; lines of one member keep their order.
pub(crate) async fn logs(
    client: &Client,
    selection: &Selection,
    args: &Args,
    print: &mut impl FnMut(&str),
) -> anyhow::Result<()> {
    let group = if args.leader {
        commands::one_with_leader(client, selection).await?
    } else {
        commands::one(client, selection).await?
    };
    let names = if args.leader {
        vec![commands::leader(&group)?.status.name.clone()]
    } else if let Some(member) = &args.member {
        vec![member.clone()]
    } else {
        group.pods.keys().cloned().collect()
    };
    let pods: Api<Pod> = Api::namespaced(client.clone(), &group.namespace);
    let params = LogParams {
        container: Some(CONTAINER.to_owned()),
        follow: args.follow,
        previous: args.previous,
        tail_lines: (args.tail >= 0).then_some(args.tail),
        ..LogParams::default()
    };
    let mut streams = Vec::new();
    for name in names {
        match pods.log_stream(&name, &params).await {
            Ok(lines) => {
                let prefix = name.clone();
                let lines = lines.lines().map_ok(move |line| format!("{prefix} | {line}\n"));
                streams.push(lines.boxed());
            }
            // If one member's log cannot be read, report that and still print the other members' logs.
            Err(error) => print(&format!("{name} | no log: {error}\n")),
        }
    }
    let mut lines = stream::select_all(streams);
    while let Some(line) = lines.next().await {
        print(&line.context("a log stream was interrupted")?);
    }
    Ok(())
}

/// Name that the operator gives to the container of a member.
const CONTAINER: &str = "agent";
