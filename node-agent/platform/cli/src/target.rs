//! Selects the group that a command addresses: the newest local one, the one in a directory, or that of a given member.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use admin_client::leader::Leader;
use member::group;
use operator_api::ServiceKind;

/// The command-line options that select a group.
#[derive(Debug, Clone, clap::Args)]
pub struct Target {
    /// The group's service, where several run: `tftp`, `kv` or `adc`.
    #[arg(long, value_name = "SERVICE", global = true)]
    pub service: Option<ServiceKind>,
    /// The directory of a local group; by default that of the newest one with this service.
    #[arg(long, value_name = "DIR", global = true)]
    dir: Option<PathBuf>,
    /// The admin address of any member, for a group that is not local. Default without --dir: `$QUORATE_ADMIN`.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "dir", global = true)]
    admin: Option<String>,
    /// The file with the group's token; by default that of the local group, or `$QUORATE_TOKEN_FILE` for a remote one.
    ///
    /// For `kv`: the file with a client's token, which it then sends instead of the group's.
    #[arg(long, value_name = "FILE", global = true)]
    pub token_file: Option<PathBuf>,
    /// How long to wait while the group has no leader, such as `30` or `2m`. Default: 10 s; `kv` has only its timeout.
    #[arg(long, value_name = "SECONDS", value_parser = seconds, global = true)]
    pub wait: Option<u32>,
}

/// Parses a number of seconds, or a duration with a unit.
pub fn seconds(text: &str) -> Result<u32, &'static str> {
    text.parse().or_else(|_| {
        base::parse::duration(text)?
            .as_secs()
            .try_into()
            .map_err(|_| "that is too long")
    })
}

/// Local ports that lead to one member of a remote group. While the process has them, commands address that group.
pub struct Tunnel {
    /// Where the member's admin port is.
    pub admin: String,
    /// Where a store's member has its own client port.
    pub client: Option<String>,
    /// The group's admin token; `None` if the user may not read it.
    pub token: Option<String>,
}

/// Set by `kubectl quorate`.
pub static TUNNEL: OnceLock<Tunnel> = OnceLock::new();

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

impl Target {
    /// The admin address of a remote group. clap does not read the variable, because it would conflict with `--dir`.
    pub fn admin(&self) -> Option<String> {
        if let Some(tunnel) = TUNNEL.get() {
            return Some(tunnel.admin.clone());
        }
        let default = variable("QUORATE_ADMIN").filter(|_| self.dir.is_none());
        self.admin
            .clone()
            .or(default.map(|address| address.to_string_lossy().into_owned()))
    }

    /// The directory of a local group, if one is named.
    pub fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// The service of `--service`, or the one that the user has `named` in another way, or else
    /// [the only one](Self::only_service).
    ///
    /// # Errors
    /// When none is named, and no group is found or several services run here.
    pub async fn service(&self, named: Option<ServiceKind>) -> anyhow::Result<ServiceKind> {
        match self.service.or(named) {
            Some(service) => Ok(service),
            None => self.only_service().await,
        }
    }

    /// Like [`Self::service`], for a command whose scripts rely on the default `usual` wherever that service runs.
    pub async fn service_or(&self, usual: ServiceKind) -> anyhow::Result<ServiceKind> {
        if self.admin().is_some() {
            // The member may be starting. The command's own request waits for it, and reports the error.
            return Ok(self.service(None).await.unwrap_or(usual));
        }
        self.service(group::find(self.dir(), usual).ok().map(|_| usual))
            .await
    }

    /// The service of the selected group, for a command that names none.
    ///
    /// # Errors
    /// When no group is found, or several services run here.
    pub async fn only_service(&self) -> anyhow::Result<ServiceKind> {
        if let Some(admin) = &self.admin() {
            return Ok(admin_client::AdminClient::new(admin, None)
                .status()
                .await?
                .service);
        }
        let mut services = std::collections::BTreeSet::new();
        for dir in group::selected_dirs(self.dir.as_deref())? {
            let members = group::GroupDescription::read(&dir)?.members;
            services.extend(members.into_iter().map(|member| member.service));
        }
        match Vec::from_iter(services)[..] {
            [only] => Ok(only),
            _ => anyhow::bail!("several services run here: name one with --service"),
        }
    }

    /// Whether the options name a group, or one that runs `service` is found on this machine.
    #[must_use]
    pub fn has_group(&self, service: ServiceKind) -> bool {
        self.admin().is_some() || self.dir.is_some() || group::find(None, service).is_ok()
    }

    /// Selects the local group in `dir` instead.
    #[must_use]
    pub fn in_dir(self, dir: PathBuf) -> Self {
        Self {
            dir: Some(dir),
            admin: None,
            token_file: None,
            ..self
        }
    }

    /// Fails if `--service` names another service.
    pub fn expect(&self, service: ServiceKind) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.service.is_none_or(|named| named == service),
            "this command is for the service {service}: remove --service"
        );
        Ok(())
    }

    /// The admin token of the selected group, if this user can read it without `--token-file`.
    pub fn own_token(&self, service: ServiceKind) -> Option<String> {
        match self.admin() {
            Some(_) => remote_token().ok()?,
            None => group::find(self.dir(), service).ok()?.1.token().ok(),
        }
    }

    /// Returns a client for the leader of the group that runs `service`.
    pub fn leader(&self, service: ServiceKind) -> anyhow::Result<Leader> {
        self.expect(service)?;
        let wait = Duration::from_secs(self.wait.unwrap_or(WAIT_SECONDS).into());
        let given = self.token_file.as_deref().map(base::read_token).transpose()?;
        // A token that was exported for a remote group must not go to a local one.
        if let Some(admin) = self.admin() {
            let token = given.map_or_else(remote_token, |given| Ok(Some(given)))?;
            return Ok(Leader::through(admin, token, wait));
        }
        let (_, description) = group::find(self.dir.as_deref(), service)?;
        let token = match given {
            Some(token) => token,
            None => description.token()?,
        };
        let members = description
            .members
            .into_iter()
            .filter(|member| member.service == service);
        let members: Vec<String> = members.map(|member| member.admin_address).collect();
        Leader::new(members, Some(token), wait)
    }
}

/// The token for a remote group, unless `--token-file` names another.
fn remote_token() -> anyhow::Result<Option<String>> {
    if let Some(tunnel) = TUNNEL.get() {
        return Ok(tunnel.token.clone());
    }
    let file = variable("QUORATE_TOKEN_FILE");
    Ok(file.map(|file| base::read_token(Path::new(&file))).transpose()?)
}

/// How long to wait for a leader by default: many times the longest election.
const WAIT_SECONDS: u32 = 10;
