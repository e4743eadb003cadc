//! Connects the ADC hub to the agent: its options, its user list and moderation commands under `/v1/adc`, and its part
//! of the status.

mod admin;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use adc::message::are_addresses;
use adc::server::{BackupKey, HubAdmin, PasswordKey, StatusCounters, Tls};
use adc::session::bot::ban_target;
use adc::session::{About, Hybrid, Rate, Rates, Settings};
use adc::state::{BanTarget, Limits};
use adc::{Adc, Metrics, Options};
use anyhow::{Context, anyhow, ensure};
use operator_api::Bytes;
use operator_api::config::{AdcConfig, AdcFloodLimits, AdcFrontends, AdcRate};
use tokio::sync::oneshot;

use super::{Member, Started, serve, start_node};

/// Starts the node and prepares the service.
pub(super) async fn start(adc: &AdcConfig, member: Member<'_>) -> anyhow::Result<Started> {
    let Member {
        config,
        mut sockets,
        registry,
        until,
        ..
    } = member;
    let (password_key, tls) = read_files(adc)?;
    let shown_tls = tls.clone();
    let (node, replica) = start_node::<Adc>(config).await?;
    replica.set_backup_hook(Arc::new(BackupKey::new(password_key.clone())));
    let socket = sockets
        .take_tcp_listener(0)
        .context("taking the client socket passed by the parent")?;
    let passed = socket.as_ref().map(std::net::TcpListener::local_addr).transpose();
    let client_address = passed
        .context("reading the address of the passed socket")?
        .unwrap_or(adc.listen);
    let hub = HubAdmin::new(replica.clone(), limits(adc), password_key.as_ref());
    let (may_open, is_allowed) = oneshot::channel();
    let users = admin::follow_users_file(hub.clone(), replica.health(), adc.users_file.clone(), may_open);
    let metrics = Metrics::register(registry).context("registering metrics")?;
    let size = |bytes: Bytes| usize::try_from(bytes.0).context("an adc option");
    let options = Options {
        listen: client_address,
        socket,
        member_listen: adc.member_listen,
        leader_only: adc.frontends == AdcFrontends::Leader,
        limits: limits(adc),
        settings: settings(adc),
        connections_max: adc.limits.connections_max,
        connections_per_address_max: adc.limits.connections_per_address_max,
        line_bytes_max: size(adc.limits.line_bytes_max)?,
        send_queue_bytes_max: size(adc.limits.send_queue_bytes_max)?,
        slow_reader_max: Duration::from_secs(adc.limits.slow_reader_seconds_max.into()),
        keep_alive: Duration::from_secs(adc.limits.keep_alive_seconds.into()),
        history_lines_on_join: adc.hub.history_lines_on_join.into(),
        password_key,
        proxies: proxies(&adc.limits.proxy_networks)?,
        tls,
        threads: adc.limits.threads.into(),
        metrics: metrics.clone(),
    };
    let (stop, is_closed) = (until.clone(), adc.admission.registered_only);
    let served = serve::<Adc>(options, replica.clone(), until);
    let (state, member_address, shown) = (replica, adc.member_listen, StatusCounters::new(metrics));
    let detail = move || adc::server::detail(&state, member_address, shown_tls.as_ref(), &shown);
    Ok(Started {
        node,
        serving: Box::pin(async move {
            let opened = async {
                tokio::select! {
                    _ = is_allowed => {}
                    () = stop.requested() => {}
                }
                served.await
            };
            tokio::select! {
                ended = opened => ended,
                never = users => match never {},
            }
        }),
        client_address: client_address.to_string(),
        detail: Arc::new(move || public_detail(detail(), is_closed)),
        lacks: Arc::new(|| None),
        files: None,
        hub: Some(Arc::new(admin::Adapter(hub))),
    })
}

/// The status needs no token, so it leaves out the topic of a hub that admits only registered users.
fn public_detail(mut detail: serde_json::Value, is_closed: bool) -> serde_json::Value {
    if is_closed {
        detail["topic"] = serde_json::Value::Null;
    }
    detail
}

/// Reads the key and the certificate that the options name, and refuses options that cannot go together.
fn read_files(adc: &AdcConfig) -> anyhow::Result<(Option<PasswordKey>, Option<Tls>)> {
    let password_key = adc
        .password_key_file
        .as_deref()
        .map(read_key)
        .transpose()
        .context("adc option passwordKeyFile")?;
    ensure!(
        adc.admission
            .redirect_when_full
            .as_deref()
            .is_none_or(are_addresses),
        "adc option redirectWhenFull: addresses must begin with adc://, adcs:// or dchub://, and be separated by commas"
    );
    let tls = adc
        .tls
        .as_ref()
        .map(|tls| Tls::read(&tls.cert_file, &tls.key_file))
        .transpose()
        .map_err(|reason| anyhow!("adc option tls: {reason}"))?;
    if let Some(file) = &adc.users_file {
        ensure!(
            password_key.is_some(),
            "adc option usersFile: the passwords need a passwordKeyFile"
        );
        // Refuse to start with an invalid users file. The owners would stay unregistered, so any user could take their
        // nicks.
        admin::read_users(file)?;
    }
    Ok((password_key, tls))
}

fn proxies(networks: &[String]) -> anyhow::Result<Vec<BanTarget>> {
    let network = |text: &String| match ban_target(text) {
        network @ BanTarget::Network { .. } => Ok(network),
        _ => Err(anyhow!(
            "adc option proxyNetworks: `{text}` is not a network such as 10.0.0.0/8"
        )),
    };
    networks.iter().map(network).collect()
}

fn read_key(file: &Path) -> anyhow::Result<PasswordKey> {
    let text = base::read_text(file).with_context(|| format!("reading {}", file.display()))?;
    let bytes = hex::decode(text.trim_ascii()).ok();
    let key = bytes.and_then(|bytes| bytes.try_into().ok());
    key.map(PasswordKey).ok_or_else(|| {
        anyhow!(
            "{} does not hold 64 hexadecimal digits, as `openssl rand -hex 32` prints them",
            file.display()
        )
    })
}

fn limits(adc: &AdcConfig) -> Limits {
    Limits {
        users_max: adc.admission.users_max,
        reserved_places: adc.admission.reserved_places,
        grace_ms: adc.admission.grace_seconds.saturating_mul(1000),
        history_lines_max: adc.hub.history_lines_max,
        registered_only: adc.admission.registered_only,
        exact_nicks: adc.admission.exact_nicks,
        accounts_max: adc.limits.accounts_max,
        bans_max: adc.limits.bans_max,
    }
}

fn settings(adc: &AdcConfig) -> Settings {
    Settings {
        name: adc.hub.name.clone(),
        description: adc.hub.description.clone(),
        motd: adc.hub.motd.clone(),
        rules: adc.hub.rules.clone(),
        self_registration: adc.admission.self_registration,
        redirect_when_full: adc.admission.redirect_when_full.clone(),
        users_max: adc.admission.users_max,
        about: About {
            address: adc.hub.public_address.clone().unwrap_or_default(),
            website: adc.hub.website.clone().unwrap_or_default(),
            network: adc.hub.network.clone().unwrap_or_default(),
            owner: adc.hub.owner.clone().unwrap_or_default(),
        },
        hybrid: adc.hub.hybrid.as_ref().map(|hybrid| Hybrid {
            ipv4: hybrid.ipv4,
            ipv6: hybrid.ipv6,
            port: hybrid.port.unwrap_or_else(|| adc.listen.port()),
        }),
        setup_max: Duration::from_secs(adc.admission.setup_seconds_max.into()),
        share_bytes_min: adc.admission.share_bytes_min.0,
        slots_min: adc.admission.slots_min,
        hubs_max: adc.admission.hubs_max,
        search_chars_min: adc.admission.search_chars_min,
        rates: rates(&adc.limits.flood_limits),
    }
}

fn rates(limits: &AdcFloodLimits) -> Rates {
    let rate = |rate: AdcRate| Rate {
        burst: rate.burst,
        every: Duration::from_millis(rate.interval_milliseconds.into()),
    };
    Rates {
        chat: rate(limits.chat),
        private: rate(limits.private),
        search: rate(limits.search),
        info: rate(limits.info),
        other: rate(limits.other),
    }
}
