//! `quorate-agent login`: prints a link that logs a browser in to the status page.

use std::io::Write as _;
use std::net::SocketAddr;

use crate::target::Target;
use crate::{listing, output};

/// The arguments of `quorate-agent login`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
}

/// Prints a link to the member of `--admin`, or else to the leader. It needs no quorum.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let service = args.target.service(None).await?;
    let group = args.target.leader(service)?;
    let member = match args.target.admin() {
        Some(address) => group.client_at(&address),
        None => {
            let members = listing::request_statuses(&group, service).await.into_iter();
            let best = members.min_by_key(|(_, status)| !status.leads());
            best.ok_or_else(|| anyhow::anyhow!("no member responds; see `quorate-agent status`"))?
                .0
        }
    };
    let (path, address) = (member.login_link().await?, member.address());
    let is_loopback = address.starts_with("localhost:")
        || address
            .parse::<SocketAddr>()
            .is_ok_and(|address| address.ip().is_loopback());
    let scheme = if is_loopback { "http" } else { "https" };
    Ok(writeln!(
        output::stdout(),
        "{scheme}://{address}{}",
        base::printable(&path)
    )?)
}
