//! Connects the key-value service to the agent: its options, its metrics, and its part of the status.

mod cache;
mod closed;
mod gauges;
mod memory;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use kv_server::server::{AdminTokens, LiveSettings, Quota, StatusHandle, load_tokens};
use kv_server::{Metrics, Options};
use member::config::{Effective, LiveConfig};
use member::health::{ClientPorts, Port, Protocol};
use member::service::{Inputs, Member, Started, serve, start_node};
use net::front::ClientCas;
use operator_api::Bytes;
use operator_api::config::group::{CLIENT_CA, CLIENT_CRL};
use operator_api::config::{KV_STORAGE_BYTES_MAX, KvSettings, ServiceSettings};
use tokio::sync::watch;
use tracing::warn;

use gauges::Gauges;

const TOKENS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The part of the member's health that the client ports' TLS files make up.
const TLS_FILES: &str = "client TLS files";

/// Starts the node and prepares the service.
pub(crate) async fn start(mut member: Member<'_>) -> anyhow::Result<Started> {
    let (node, replica, config) = start_node::<kv_core::KvState>(member.setup).await?;
    let effective = config.effective();
    let (kv, registry) = (of(&effective)?, member.registry);
    let (socket, client_address) = member.tcp_socket(kv.listen)?;
    let cache = match member.cache {
        Some(terms) => Some(cache::follow(terms, &node, &effective.config).await?),
        None => None,
    };
    let admin: Arc<dyn AdminTokens> = Arc::new(closed::OfGroup(config.keys().clone()));
    let (updates, live) = watch::channel(live_settings(Inputs::all(&effective), Some(admin))?);
    let shown = StatusHandle::default();
    let metrics = Metrics::register(registry, shown.clone()).context("registering metrics")?;
    let options = Options {
        listen: client_address,
        socket,
        cache: cache.as_ref().map(|(cache, _)| cache.clone()),
        live: live.clone(),
        outbox_file: member.data_dir.join("outbox"),
        metrics,
        shown: shown.clone(),
    };
    let gauges = Gauges::new(replica.clone(), live.clone())?;
    registry
        .register(Box::new(gauges))
        .context("registering metrics")?;
    let (state, member_address, limits) = (replica.clone(), kv.member_listen, live);
    let served = serve(kv_server::serve(options, replica.clone(), member.until));
    let (running, checked) = (shown.clone(), check_access_files(config.clone(), shown.clone()));
    let serving = Box::pin(async {
        tokio::select! {
            ended = served => ended,
            never = checked => match never {},
        }
    });
    let started = Started {
        reconfigure: Arc::new(move |effective| {
            let admin = updates.borrow().admin.clone();
            let live = live_settings(Inputs::all(effective), admin)?;
            updates.send_replace(live.clone());
            running.enforce_tokens(&live);
            Ok(())
        }),
        ports: vec![kv_server::server::MEMBER_PORT],
        detail: Arc::new(move || {
            let quota = limits.borrow().quota;
            kv_server::server::detail(&state, member_address, quota, &shown)
        }),
        content: Arc::new({
            let replica = replica.clone();
            move || serde_json::json!({"journalTail": replica.glance(kv_server::server::journal_tail).unwrap_or_default()})
        }),
        probed,
        ..Started::new((node, config), client_address, serving)
    };
    match cache {
        Some(cache) => cache::shown(cache, replica, started, registry),
        None => Ok(started),
    }
}

/// The request is a linearizable read.
const STORE: Protocol = Protocol {
    name: "key-value",
    transport: operator_api::config::Protocol::Tcp,
    request: &["GET /readyz?exclude=group HTTP/1.1\r\nHost: probe\r\nConnection: close\r\n\r\n"],
    response: "HTTP/1.1 200",
};

fn probed(config: &operator_api::MemberConfig) -> ClientPorts {
    let ServiceSettings::Kv(kv) = &config.service else {
        return ClientPorts::default();
    };
    ClientPorts {
        of_leader: vec![Port::new(&STORE, kv.listen, kv.tls.is_some())],
        of_every_member: Some(Port::new(&STORE, kv.member_listen, kv.tls.is_some())),
        ..ClientPorts::default()
    }
}

/// Keeps the access alarm raised while the member's own tokens file is invalid. The group refuses to store such a file, so
/// the service never sees it. Also shows in the verdict that a revocation list or a certificate is not in force.
async fn check_access_files(config: LiveConfig, shown: StatusHandle) -> Infallible {
    let mut admin_tokens = config.keys().tokens();
    loop {
        base::next_tick(TOKENS_CHECK_INTERVAL).await;
        if std::mem::replace(&mut admin_tokens, config.keys().tokens()) != admin_tokens {
            shown.note_rotation();
        }
        match shown.certificate_alarm() {
            Some(alarm) => config.node().health().trouble(TLS_FILES, alarm),
            None => config.node().health().well(TLS_FILES),
        }
        if let ServiceSettings::Kv(own) = &config.own().service {
            let file = own.tokens_file.clone();
            let check = move || load_tokens(file.as_deref().filter(|file| file.exists())?.into()).err();
            shown.report_tokens_file(base::blocking(check).await.unwrap_or_default());
        }
    }
}

pub(crate) fn check(inputs: Inputs<'_>) -> anyhow::Result<()> {
    live_settings(inputs, None).map(drop)
}

fn of(effective: &Effective) -> anyhow::Result<&KvSettings> {
    match &effective.config.service {
        ServiceSettings::Kv(kv) => Ok(kv),
        other => Err(anyhow!("field service.kind cannot change to {}", other.kind())),
    }
}

fn live_settings(inputs: Inputs<'_>, admin: Option<Arc<dyn AdminTokens>>) -> anyhow::Result<LiveSettings> {
    let kv = of(inputs.effective)?;
    let (limits, is_cache) = (&kv.limits, inputs.effective.config.cache.is_some());
    let tokens = inputs.get("service.tokensFile", kv.tokens_file.as_ref());
    let tokens = tokens.or_else(|| closed::no_tokens(inputs.effective, kv));
    // In a pod, the file lacks the users, which the operator sends once there is a leader. Until then no token is wrong.
    let is_in_pod = inputs.effective.config.kubernetes.is_some();
    let awaits_users = is_in_pod && !is_cache && matches!(tokens, Some(base::TextInput::File(_)));
    let (cas, crls) = (
        inputs.get(CLIENT_CA, kv.client_ca_file.as_ref()),
        inputs.get(CLIENT_CRL, kv.client_crl_file.as_ref()),
    );
    let client_cas = cas.map(|cas| ClientCas::load(cas, crls)).transpose();
    Ok(LiveSettings {
        client_cas: client_cas.map_err(|why| anyhow!(why))?,
        entry: match awaits_users {
            true => kv_server::server::Entry::Pending,
            false => closed::entry(inputs.effective, kv)?,
        },
        admin,
        settings: Arc::new(kv.clone()),
        // An edge cache is limited by its own budget, not by the group's quota.
        quota: if is_cache {
            Quota::NONE
        } else {
            quota(limits.storage_bytes_max, &inputs.effective.config.data_dir)
        },
        tokens: tokens.map(load_tokens).transpose().map_err(|why| anyhow!(why))?,
    })
}

/// The limits of a store whose files are in `data_dir`.
fn quota(wanted: Option<Bytes>, data_dir: &std::path::Path) -> Quota {
    // Earlier versions accepted any value.
    if let Some(wanted) = wanted.filter(|wanted| *wanted > KV_STORAGE_BYTES_MAX) {
        warn!(
            "storageBytesMax is {wanted}, but a store may hold {KV_STORAGE_BYTES_MAX} at most, so this \
             member uses that limit. A larger state could neither be sent to a new member nor be \
             restored from a backup"
        );
    }
    // A check of the configuration may run where the directory does not exist.
    let volume = rustix::fs::statvfs(data_dir).map_or(0, |volume| volume.f_blocks * volume.f_frsize);
    Quota::new(wanted, Bytes(volume), memory::limit())
}

// A full store must fit into a snapshot, including its MVCC history, which adds up to a quarter of the quota.
const _: () = assert!(KV_STORAGE_BYTES_MAX.0 / 4 * 5 < replication::STATE_BYTES_MAX);
