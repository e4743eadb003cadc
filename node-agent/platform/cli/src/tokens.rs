//! `quorate-agent tokens`: creates, lists and revokes admin tokens with a scope.

use std::io::Write as _;

use admin_client::leader::Leader;
use operator_api::admin::tokens::{AdminToken, TokenScope};
use sha2::{Digest as _, Sha256};

use crate::target::Target;
use crate::{listing, output, table};

/// The arguments of `quorate-agent tokens`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print a new token. It cannot be shown again.
    Create {
        /// The token's name in listings and in the log.
        name: String,
        /// What the token permits: read, backup, files or bot.
        #[arg(long, value_parser = |scope: &str| serde_json::from_value::<TokenScope>(scope.into()))]
        scope: TokenScope,
    },
    /// List the tokens.
    Ls,
    /// Make a token invalid.
    #[command(visible_alias = "rm")]
    Revoke {
        /// The token's name.
        name: String,
    },
}

/// Draws a token, stores its digest in the group, and returns it.
pub async fn create(group: &Leader, name: String, scope: TokenScope) -> anyhow::Result<String> {
    let secret = hex::encode(rand::random::<[u8; 32]>());
    let token = &AdminToken::new(name, scope, hex::encode(Sha256::digest(&secret)));
    group
        .ask(|client, _| async move { client.create_token(token).await })
        .await?;
    Ok(secret)
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let service = args.target.service(None).await?;
    let group = args.target.leader(service)?;
    let text = match &args.command {
        Command::Create { name, scope } => format!("{}\n", create(&group, name.clone(), *scope).await?),
        Command::Revoke { name } => {
            // An attempt whose response was lost may have revoked it.
            let existed = group
                .ask(|client, attempt| async move { Ok(client.revoke_token(name).await? || attempt > 0) });
            anyhow::ensure!(existed.await?, "there is no token {name}");
            format!("revoked {name}\n")
        }
        Command::Ls => {
            let source = listing::source(&group, service).await?;
            let tokens = source
                .ask(|client, _| async move { client.tokens().await })
                .await?;
            let row = |token: &AdminToken| [token.name.clone(), format!("{:?}", token.scope).to_lowercase()];
            match args.json {
                true => listing::json(&tokens, source.is_stale())?,
                false => table::render(["NAME", "SCOPE"], &Vec::from_iter(tokens.iter().map(row))),
            }
        }
    };
    Ok(output::stdout().write_all(text.as_bytes())?)
}
