//! `quorate-agent accept-secret`: confirms a changed secret or admin token.

use std::io::Write;

use crate::output;
use crate::target::Target;

/// The arguments of `quorate-agent accept-secret`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
}

/// Puts the leader's secret into force.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let service = args.target.service(None).await?;
    args.target
        .leader(service)?
        .ask(|client, _| async move { client.accept_secret().await })
        .await?;
    Ok(writeln!(
        output::stdout(),
        "the leader's secret is in force, and the group has new data keys"
    )?)
}
