//! `quorate-agent accept-secret`: confirms a changed secret or admin token.

use std::io::Write;

use operator_api::ServiceKind;

use crate::output;
use crate::target::Target;

/// The arguments of `quorate-agent accept-secret`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The group's service; by default the only one that runs here.
    #[arg(long, value_parser = crate::services::parse)]
    service: Option<ServiceKind>,
    #[command(flatten)]
    target: Target,
}

/// Puts the leader's secret into force.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let service = args.target.service(args.service).await?;
    args.target
        .leader(service)?
        .ask(|client, _| async move { client.accept_secret().await })
        .await?;
    Ok(writeln!(
        output::stdout(),
        "the leader's secret is in force, and the group has new data keys"
    )?)
}
