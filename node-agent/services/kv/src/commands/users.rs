//! `quorate-agent kv user`: the users of etcd's Auth API, each with a role of its own.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cli::output;
use kv_core::auth::ROOT;
use kv_core::etcd::{End, Span};
use kv_server::server::CA_PATH;
use serde_json::{Value, json};

use super::connect::Store;

/// Limits each request, which may hash a password.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Command {
    /// Create a user, and print the environment for etcdctl and applications: eval "$(quorate-agent kv user add NAME)".
    Add(Add),
    /// List the users, and the names in the tokens file.
    Ls,
    /// Remove a user.
    Rm {
        /// The user's name.
        name: String,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Add {
    /// The user's name.
    name: String,
    /// Permit only the keys with this prefix; by default all keys. May be repeated.
    #[arg(
        long = "prefix",
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    prefixes: Vec<String>,
    /// Permit only reading and watching.
    #[arg(long)]
    read_only: bool,
    /// Permit everything, also snapshots and changes of users.
    #[arg(long, conflicts_with_all = ["prefixes", "read_only"])]
    root: bool,
    /// Replace a user that exists. Its former password and permissions end.
    #[arg(long)]
    replace: bool,
    /// Where to save the certificate of the CA that the store has made.
    #[arg(long, value_name = "FILE", default_value = "quorate-ca.pem")]
    save_ca: PathBuf,
}

pub(super) async fn run(store: &Store, command: &Command) -> anyhow::Result<()> {
    let users = names(store, "user").await?;
    let lines = match command {
        Command::Add(add) => add.run(store, &users).await?,
        Command::Ls => users.iter().map(|name| base::printable(name)).collect(),
        Command::Rm { name } => {
            ensure!(users.contains(name), "there is no user {}", base::printable(name));
            remove_role(store, name).await?;
            call(store, "user/delete", json!({"name": name})).await?;
            Vec::new()
        }
    };
    Ok(lines
        .iter()
        .try_for_each(|line| writeln!(output::stdout(), "{line}"))?)
}

impl Add {
    /// Returns the lines for a shell. `users` are those that exist.
    async fn run(&self, store: &Store, users: &[String]) -> anyhow::Result<Vec<String>> {
        let (name, exists) = (&self.name, users.contains(&self.name));
        // etcdctl splits `NAME:PASSWORD` at the colon.
        ensure!(
            !name.is_empty() && !name.contains(':') && name != ROOT,
            "the name must not be empty, be `root`, or have a colon. For all rights, add --root"
        );
        ensure!(
            !exists || self.replace,
            "the user {} exists: add --replace to give it a new password",
            base::printable(name)
        );
        ensure!(
            call(store, "status", json!({})).await?["enabled"] == true,
            "this store admits clients without a password, and its first user would lock them out: use `etcdctl auth enable`"
        );
        let ca = match store.has_own_ca {
            true => Some(save_ca(store, &self.save_ca).await?),
            false => None,
        };
        enable_users(store, users).await?;
        remove_role(store, name).await?;
        if exists {
            call(store, "user/delete", json!({"name": name})).await?;
        }
        let (role, password) = (
            self.role(store).await?,
            format!("{:032x}", rand::random::<u128>()),
        );
        call(store, "user/add", json!({"name": name, "password": password})).await?;
        call(store, "user/grant", json!({"user": name, "role": role})).await?;
        let urls = Vec::from_iter(store.urls.iter().cloned()).join(",");
        let variables = [
            ("ENDPOINTS", urls),
            ("USER", name.clone()),
            ("PASSWORD", password),
        ];
        let variables = variables.into_iter().chain(ca.map(|file| ("CACERT", file)));
        let line =
            |(name, value): (_, String)| format!("export ETCDCTL_{name}='{}'", value.replace('\'', r"'\''"));
        Ok(variables.map(line).collect())
    }

    /// Creates the user's role, and returns its name.
    async fn role(&self, store: &Store) -> anyhow::Result<String> {
        if self.root {
            return Ok(ROOT.to_owned());
        }
        let role = role_of(&self.name);
        call(store, "role/add", json!({"name": role})).await?;
        for prefix in &self.prefixes {
            let span = Span::of_prefix(prefix.as_bytes());
            // etcd writes both "from the first key" and "to the last" as a zero byte.
            let key: &[u8] = if prefix.is_empty() {
                &[0]
            } else {
                prefix.as_bytes()
            };
            let end: &[u8] = if let End::Before(end) = &span.end {
                &end[..]
            } else {
                &[0]
            };
            let permission = json!({
                "permType": if self.read_only { "READ" } else { "READWRITE" },
                "key": BASE64_STANDARD.encode(key),
                "range_end": BASE64_STANDARD.encode(end),
            });
            call(store, "role/grant", json!({"name": role, "perm": permission})).await?;
        }
        Ok(role)
    }
}

/// etcd's users count only once `root` exists and has enabled them. It gets no password, so no client can log in as it.
async fn enable_users(store: &Store, users: &[String]) -> anyhow::Result<()> {
    if !users.iter().any(|name| name == ROOT) {
        call(
            store,
            "user/add",
            json!({"name": ROOT, "options": {"no_password": true}}),
        )
        .await?;
    }
    call(store, "user/grant", json!({"user": ROOT, "role": ROOT})).await?;
    call(store, "enable", json!({})).await.map(drop)
}

fn role_of(user: &str) -> String {
    format!("user/{user}")
}

async fn remove_role(store: &Store, user: &str) -> anyhow::Result<()> {
    let role = role_of(user);
    if names(store, "role").await?.contains(&role) {
        call(store, "role/delete", json!({"role": role})).await?;
    }
    Ok(())
}

/// Returns the file's absolute path.
async fn save_ca(store: &Store, file: &Path) -> anyhow::Result<String> {
    let ca = post(store, CA_PATH, "").await?;
    match std::fs::read(file) {
        Ok(found) => ensure!(
            found == ca.as_bytes(),
            "{} holds something else than this store's CA: name another file with --save-ca",
            file.display()
        ),
        Err(_) => {
            std::fs::write(file, ca).with_context(|| format!("writing {}; see --save-ca", file.display()))?
        }
    }
    Ok(std::path::absolute(file)?.display().to_string())
}

/// Lists each `user` or each `role`.
async fn names(store: &Store, kind: &str) -> anyhow::Result<Vec<String>> {
    let listed = call(store, &format!("{kind}/list"), json!({})).await?[format!("{kind}s")].take();
    Ok(serde_json::from_value::<Option<_>>(listed)?.unwrap_or_default())
}

async fn call(store: &Store, method: &str, request: Value) -> anyhow::Result<Value> {
    let response = post(store, &format!("/v3/auth/{method}"), &request.to_string()).await?;
    Ok(serde_json::from_str(&response)?)
}

async fn post(store: &Store, path: &str, body: &str) -> anyhow::Result<String> {
    let response = tokio::time::timeout(TIMEOUT, store.client.etcd(path, body)).await;
    Ok(response.context("no member responded in time")??)
}
