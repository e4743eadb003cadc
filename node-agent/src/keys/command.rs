//! `quorate-agent accept-secret`, and the part of `quorate-agent restore` that needs the secret.

use std::io::Write;
use std::path::PathBuf;

use anyhow::anyhow;
use cli::output;
use cli::target::Target;
use operator_api::ServiceKind;
use replication::Backup;

use super::cipher;
use super::secret::Secret;

/// The arguments of `quorate-agent accept-secret`.
#[derive(Debug, clap::Args)]
pub(crate) struct AcceptArgs {
    /// The group's service; by default the only one that runs here.
    #[arg(long, value_parser = cli::services::parse)]
    service: Option<ServiceKind>,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn accept(args: AcceptArgs) -> anyhow::Result<()> {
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

/// The arguments of `quorate-agent restore`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    restore: local::restore::RestoreArgs,
    /// With --check or --trial: also verify that this secret decrypts the group's configuration in the backup.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

pub(crate) async fn restore(args: RestoreArgs) -> anyhow::Result<()> {
    let secret = args.secret_file.as_deref().map(Secret::read).transpose()?;
    let verify = |backup: &Backup| match (backup.state.config().newest(), &secret) {
        (None, _) => Ok(()),
        (Some(_), None) => Ok(writeln!(
            output::stderr(),
            "quorate-agent: the group's configuration in this backup was not verified. A restore on machines needs the secret \
             of the backup's time: verify it with --secret-file"
        )?),
        (Some(newest), Some(secret)) => cipher::open(&[cipher::key_of(&secret.token())], &newest.bytes)
            .map(drop)
            .map_err(|why| anyhow!("the backup holds the group's configuration, but {why}")),
    };
    local::restore::run_with(args.restore, &verify).await
}
