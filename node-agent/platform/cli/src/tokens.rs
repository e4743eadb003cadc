//! `quorate-agent tokens`: creates, lists and revokes admin tokens with a scope.

use std::io::Write as _;
use std::process::ExitCode;

use admin_client::leader::Leader;
use operator_api::admin::Difference;
use operator_api::admin::tokens::{AdminToken, TokenScope};
use sha2::{Digest as _, Sha256};

use crate::change::Changes;
use crate::target::Target;
use crate::{listing, output, table};

/// The arguments of `quorate-agent tokens`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON, or `changed` and `changes`, with a new token in `token`.
    #[arg(long, global = true)]
    json: bool,
    /// Print what would change, and change nothing. Exit status: 0 if nothing, and otherwise 3.
    #[arg(long, global = true)]
    check: bool,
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
async fn create(group: &Leader, name: String, scope: TokenScope) -> anyhow::Result<String> {
    let secret = hex::encode(rand::random::<[u8; 32]>());
    let token = &AdminToken::new(name, scope, hex::encode(Sha256::digest(&secret)));
    group
        .ask(|client, _| async move { client.create_token(token).await })
        .await?;
    Ok(secret)
}

/// Creates a token, prints it, and returns the exit code. If an equal one exists, that is an error unless the flags ask for
/// the differences: a script would otherwise save an empty token.
pub async fn ensure(
    group: &Leader,
    name: &str,
    scope: TokenScope,
    changes: &Changes,
) -> anyhow::Result<ExitCode> {
    let known = find(group, name).await?;
    anyhow::ensure!(
        known
            .as_ref()
            .is_none_or(|known| known.scope == scope && changes.are_wanted()),
        "the token {name} exists: revoke it first"
    );
    if !changes.are_due(
        known
            .is_none()
            .then(|| Difference::creation(&format!("token {name}"))),
    ) {
        return changes.finish();
    }
    let token = create(group, name.to_owned(), scope).await?;
    changes.say(&token)?;
    changes.finish_with(serde_json::json!({"token": token}))
}

/// The token with this name, without its digest.
pub async fn find(group: &Leader, name: &str) -> anyhow::Result<Option<AdminToken>> {
    let listed = group.read(|client| async move { client.tokens().await }).await?;
    Ok(listed.into_iter().find(|token| token.name == name))
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let service = args.target.service(None).await?;
    let (group, changes) = (args.target.leader(service)?, Changes::new(args.check, args.json));
    match &args.command {
        Command::Create { name, scope } => ensure(&group, name, *scope, &changes).await,
        Command::Revoke { name } => {
            // An attempt whose response was lost may have revoked it.
            let revoke = |client: admin_client::AdminClient, attempt| async move {
                Ok(client.revoke_token(name).await? || attempt > 0)
            };
            let existed = match changes.check {
                true => find(&group, name).await?.is_some(),
                false => group.ask(revoke).await?,
            };
            if changes.is_removal_due(&format!("token {name}"), existed)? {
                changes.say(format!("revoked {name}"))?;
            }
            changes.finish()
        }
        Command::Ls => {
            let source = listing::source(&group, service).await?;
            let tokens = source
                .ask(|client, _| async move { client.tokens().await })
                .await?;
            let row = |token: &AdminToken| [token.name.clone(), format!("{:?}", token.scope).to_lowercase()];
            let text = match args.json {
                true => listing::json(&tokens, source.is_stale())?,
                false => table::render(["NAME", "SCOPE"], &Vec::from_iter(tokens.iter().map(row))),
            };
            output::stdout().write_all(text.as_bytes())?;
            Ok(ExitCode::SUCCESS)
        }
    }
}
