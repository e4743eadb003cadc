//! `quorate-agent kv user`: the users of etcd's Auth API, each with a role of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cli::change::Changes;
use cli::output;
use kv_core::auth::ROOT;
use kv_core::etcd::{End, Span};
use kv_server::server::CA_PATH;
use operator_api::admin::Difference;
use serde_json::{Value, json};

use super::Args;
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
        #[command(flatten)]
        changes: Changes,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Add {
    /// The user's name.
    name: String,
    /// Permit only the keys with this prefix; by default all keys. May be repeated.
    #[arg(long = "prefix", value_name = "PREFIX")]
    prefixes: Vec<String>,
    /// Permit only reading and watching.
    #[arg(long)]
    read_only: bool,
    /// Permit everything, also snapshots and changes of users.
    #[arg(long, conflicts_with_all = ["prefixes", "read_only"])]
    root: bool,
    /// Give a user that exists a new password. Its permissions stay, unless you name others.
    #[arg(long)]
    replace: bool,
    /// Where to save the certificate of the CA that the store has made.
    #[arg(long, value_name = "FILE", default_value = "quorate-ca.pem")]
    save_ca: PathBuf,
    #[command(flatten)]
    changes: Changes,
}

pub(super) async fn run(store: &Store, command: &Command, args: &Args) -> anyhow::Result<ExitCode> {
    let users = names(store, "user").await?;
    match command {
        Command::Add(add) => {
            let variables = add.run(store, &users, args.ca_file.as_deref()).await?;
            for (name, value) in &variables {
                add.changes
                    .say(format!("export {name}='{}'", value.replace('\'', r"'\''")))?;
            }
            return add.changes.finish_with(json!(variables));
        }
        Command::Ls if args.json => writeln!(output::stdout(), "{}", json!(users))?,
        Command::Ls => users
            .iter()
            .try_for_each(|name| writeln!(output::stdout(), "{}", base::printable(name)))?,
        Command::Rm { name, changes } => {
            if changes.is_removal_due(&format!("user {name}"), users.contains(name))? {
                remove_role(store, name).await?;
                call(store, "user/delete", json!({"name": name})).await?;
            }
            return changes.finish();
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Add {
    /// Returns the variables of the environment; none if nothing has changed. `users` are those that exist.
    async fn run(
        &self,
        store: &Store,
        users: &[String],
        ca_file: Option<&Path>,
    ) -> anyhow::Result<BTreeMap<&'static str, String>> {
        let (name, exists) = (&self.name, users.contains(&self.name));
        // etcdctl splits `NAME:PASSWORD` at the colon.
        ensure!(
            !name.is_empty() && !name.contains(':') && name != ROOT,
            "the name must not be empty, be `root`, or have a colon. For all rights, add --root"
        );
        ensure!(
            !exists || self.replace || self.changes.are_wanted() && self.has_rights(store).await?,
            "the user {} exists: add --replace to give it a new password",
            base::printable(name)
        );
        ensure!(
            !(exists && self.replace && self.read_only && self.prefixes.is_empty()),
            "--read-only replaces the user's prefixes too: name them with --prefix, or all keys with --prefix ''"
        );
        ensure!(
            call(store, "status", json!({})).await?["enabled"] == true,
            "this store admits clients without a password, and its first user would lock them out: create the users with \
             etcdctl, give each client its password, and then run `etcdctl auth enable`"
        );
        let of = format!("user {name}");
        let difference = match exists {
            true => self
                .replace
                .then(|| Difference::new(&of, "password", Some("present".into()), Some("new".into()))),
            false => Some(Difference::creation(&of)),
        };
        if !self.changes.are_due(difference) {
            return Ok(BTreeMap::new());
        }
        let ca_file = match (ca_file, store.has_own_ca) {
            (None, true) => Some(save_ca(store, &self.save_ca).await.map(|()| &*self.save_ca)?),
            (named, _) => named,
        };
        enable_users(store, users).await?;
        let password = format!("{:032x}", rand::random::<u128>());
        let login = json!({"name": name, "password": password});
        if exists && self.prefixes.is_empty() && !self.read_only && !self.root {
            call(store, "user/changepw", login).await?;
        } else {
            if exists {
                call(store, "user/delete", json!({"name": name})).await?;
            }
            remove_role(store, name).await?;
            let role = self.role(store).await?;
            call(store, "user/add", login).await?;
            call(store, "user/grant", json!({"user": name, "role": role})).await?;
        }
        let mut variables = BTreeMap::from([
            (
                "ETCDCTL_ENDPOINTS",
                Vec::from_iter(store.urls.iter().cloned()).join(","),
            ),
            ("ETCDCTL_USER", name.clone()),
            ("ETCDCTL_PASSWORD", password),
        ]);
        if let Some(file) = ca_file {
            variables.insert("ETCDCTL_CACERT", std::path::absolute(file)?.display().to_string());
        } else if store.urls.iter().any(|url| url.starts_with("https:")) {
            let hint = "set ETCDCTL_CACERT to the CA of the store's certificate; on Kubernetes, that is ca.crt in a KvUser's Secret";
            writeln!(output::stderr(), "note: {hint}")?;
        }
        Ok(variables)
    }

    /// Creates the user's role, and returns its name.
    async fn role(&self, store: &Store) -> anyhow::Result<String> {
        if self.root {
            return Ok(ROOT.to_owned());
        }
        let role = role_of(&self.name);
        call(store, "role/add", json!({"name": role})).await?;
        for permission in self.permissions() {
            call(store, "role/grant", json!({"name": role, "perm": permission})).await?;
        }
        Ok(role)
    }

    /// Whether the user has exactly the rights that the flags ask for.
    async fn has_rights(&self, store: &Store) -> anyhow::Result<bool> {
        let role = if self.root {
            ROOT.to_owned()
        } else {
            role_of(&self.name)
        };
        let has_role = call(store, "user/get", json!({"name": self.name})).await?["roles"] == json!([role]);
        if self.root || !has_role {
            return Ok(has_role);
        }
        // The gateway omits a field that has its default.
        let fields = |permission: &Value| {
            [("permType", "READ"), ("key", ""), ("range_end", "")]
                .map(|(field, default)| permission[field].as_str().unwrap_or(default).to_owned())
        };
        let granted = call(store, "role/get", json!({"role": role})).await?;
        let granted = BTreeSet::from_iter(granted["perm"].as_array().into_iter().flatten().map(fields));
        Ok(granted == self.permissions().iter().map(fields).collect())
    }

    fn permissions(&self) -> Vec<Value> {
        let (all, mut permissions) = (self.prefixes.is_empty().then(String::new), Vec::new());
        for prefix in self.prefixes.iter().chain(&all) {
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
            permissions.push(json!({
                "permType": if self.read_only { "READ" } else { "READWRITE" },
                "key": BASE64_STANDARD.encode(key),
                "range_end": BASE64_STANDARD.encode(end),
            }));
        }
        permissions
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

async fn save_ca(store: &Store, file: &Path) -> anyhow::Result<()> {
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
    Ok(())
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
