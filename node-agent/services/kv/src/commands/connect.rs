//! Finds the store of `quorate-agent kv`, and picks the credential and the kind of TLS.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use admin_client::leader::Leader;
use admin_client::{AdminClient, TokenKey};
use anyhow::ensure;
use cli::status::selection::statuses;
use cli::target::TUNNEL;
use kv_client::{Client, Options};
use operator_api::MemberStatus;
use operator_api::admin::Role;
use operator_api::config::ServiceKind;
use serde_json::Value;

use super::Args;

/// A store, as this command reaches it.
pub(super) struct Store {
    pub(super) client: Client,
    /// The URLs at which other clients reach it, sorted.
    pub(super) urls: BTreeSet<String>,
    /// Whether its group has made its certificate, and serves the CA.
    pub(super) has_own_ca: bool,
}

/// Connects as the flags say. Without any for TLS, a user who has the group's admin token needs no CA and no credential.
pub(super) async fn connect(args: &Args) -> anyhow::Result<Store> {
    let members = if args.endpoints.is_empty() {
        members(args).await?
    } else {
        Vec::new()
    };
    let addresses = match TUNNEL.get().filter(|_| !members.is_empty()) {
        Some(tunnel) => Vec::from_iter(tunnel.client.clone()),
        None => members.iter().filter_map(own_address).collect(),
    };
    let urls = |has_tls| {
        let scheme = if has_tls { "https" } else { "http" };
        let own = addresses.iter().map(|address| format!("{scheme}://{address}"));
        Vec::from_iter(own.chain(args.endpoints.iter().cloned()))
    };
    let details = members.iter().filter_map(|member| member.detail.as_ref());
    let access = details
        .map(|detail| &detail.service_detail["access"])
        .find(|access| access.is_object());
    let access = access.unwrap_or(&Value::Null);
    let names_tls = args.ca_file.is_some() || args.cert_file.is_some();
    let mut options = Options {
        endpoints: urls(names_tls || access["tls"] == true),
        token: args
            .target
            .token_file
            .as_deref()
            .map(base::read_token)
            .transpose()?,
        ca_file: args.ca_file.clone(),
        server_name: args.server_name.clone(),
    };
    // A member of commit 6086a0ca has no `ownCa`, and takes no admin token here.
    let is_guarded = access["ownCa"].is_boolean() && (access["tls"] == true || !access["tokens"].is_null());
    let admin_token = args
        .target
        .own_token(ServiceKind::Kv)
        // Without the store's own CA, only the admin token could verify a member.
        .or_else(|| options.token.clone().filter(|_| access["ownCa"] == true))
        .filter(|_| is_guarded && !names_tls);
    let client = match (admin_token, args.cert_file.as_ref().zip(args.key_file.as_ref())) {
        (Some(token), _) => {
            let key = TokenKey::of_token(token.as_bytes());
            (options.endpoints, options.server_name) = (urls(true), Some(key.server_name()));
            options.token.get_or_insert(token);
            Client::with_tls(options, key.client_tls())?
        }
        (None, Some((cert_file, key_file))) => Client::with_certificate(options, cert_file, key_file)?,
        (None, None) => Client::new(options)?,
    };
    Ok(Store {
        client,
        urls: urls(names_tls || access["tls"] == true).into_iter().collect(),
        has_own_ca: access["ownCa"] == true,
    })
}

/// The selected group's members that respond. This machine's edge cache comes first, and then the
/// leader, because it need not forward requests.
async fn members(args: &Args) -> anyhow::Result<Vec<MemberStatus>> {
    args.target.expect(ServiceKind::Kv)?;
    let (dir, mut members) = statuses(&args.target, Some(ServiceKind::Kv))
        .await?
        .pop()
        .unwrap_or_default();
    if let Some(seconds) = args.target.wait {
        let addresses = members
            .iter()
            .map(|member| member.admin_address.clone())
            .collect();
        let found = Leader::new(addresses, None, Duration::from_secs(seconds.into()))?
            .status()
            .await;
        match found {
            Ok(leader) => members.insert(0, leader),
            Err(_) if args.local => {}
            Err(error) => return Err(error),
        }
    }
    members.sort_by_key(|status| (status.role != Role::Cache, status.role != Role::Leader));
    members.retain(|status| own_address(status).is_some());
    ensure!(
        !members.is_empty(),
        "no member of the group in {} responds; see `quorate-agent status`",
        dir.unwrap_or_default().display()
    );
    // Behind a tunnel, the members' addresses lead nowhere, or to another store.
    if let Some(admin) = args.target.admin().filter(|_| TUNNEL.get().is_none()) {
        let entry = AdminClient::new(&admin, None).status().await?;
        let direct = AdminClient::new(&entry.admin_address, None).status().await.ok();
        let group = |status: MemberStatus| status.detail?.group_id;
        ensure!(
            direct.map(group) == Some(group(entry)),
            "{admin} forwards only the admin port: forward a member's client port, and name that with --endpoint"
        );
    }
    Ok(members)
}

/// `host:port` of a member's own client port.
fn own_address(status: &MemberStatus) -> Option<String> {
    let listen: SocketAddr = status.detail.as_ref()?.service_detail["memberAddress"]
        .as_str()?
        .parse()
        .ok()?;
    let (host, _) = status.admin_address.rsplit_once(':')?;
    Some(if listen.ip().is_unspecified() {
        format!("{host}:{}", listen.port())
    } else {
        listen.to_string()
    })
}
