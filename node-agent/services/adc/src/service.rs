//! Connects the ADC hub to the agent: its options, its user list and moderation commands under `/v1/adc`, and its part
//! of the status.

mod passwords;
mod set;

use std::sync::Arc;
use std::time::Duration;

use adc_core::message::are_addresses;
use adc_core::session::bot::ban_target;
use adc_core::session::{About, Hybrid, Policy, Rate, Rates, Settings};
use adc_core::state::{AdcState, BanTarget, Class, Limits};
use anyhow::{Context, anyhow, ensure};
use base::TextInput;
use member::config::Effective;
use member::service::{Checked, Inputs, Member, Started, serve, start_node};
use operator_api::Bytes;
use operator_api::config::{AdcClass, AdcFloodLimits, AdcFrontends, AdcRate, AdcSettings, ServiceSettings};
use replication::Service as _;
use tokio::sync::{oneshot, watch};

use crate::admin;
use crate::server::{Adc, Metrics, Options};
use crate::server::{BackupKey, HubAdmin, LiveSettings, StatusCounters, Tls};
use member::health::{ClientPorts, Port, Protocol};

/// The defaults of `loginHistoryHours` and `chatLinesMax`.
const LOGIN_HISTORY_HOURS: u16 = 7 * 24;
const CHAT_LINES_MAX: u16 = 30;

/// Starts the node and prepares the service.
pub(crate) async fn start(mut member: Member<'_>) -> anyhow::Result<Started> {
    let (node, replica, config) = start_node::<AdcState>(member.setup).await?;
    let effective = config.effective();
    let adc = of(&effective)?;
    let vault = passwords::vault(config.keys());
    let (first, users) = live_settings(Inputs::all(&effective))?;
    replica.set_backup_hook(Arc::new(BackupKey::new(vault.clone())));
    let (socket, client_address) = member.tcp_socket(adc.listen)?;
    let metrics = Metrics::register(member.registry).context("registering metrics")?;
    let hub = watch::Sender::new(HubAdmin::new(replica.clone(), first.limits, vault.clone()));
    let (settings, users) = (watch::Sender::new(Arc::new(first)), watch::Sender::new(users));
    let (may_open, is_allowed) = oneshot::channel();
    let follow_users = admin::follow_users_file(hub.subscribe(), config.clone(), users.subscribe(), may_open);
    let resealing = passwords::keep_resealing(hub.borrow().clone(), config.keys().clone(), replica.health());
    let stranded = passwords::report_stranded(hub.borrow().clone(), replica.health());
    let follow_users = async { tokio::join!(follow_users, resealing, stranded).0 };
    let (stop, live) = (member.until.clone(), settings.subscribe());
    let virtual_ips = watch::Sender::new(virtual_ips_of(&effective));
    let policy = watch::Sender::new(Arc::new(policy_of(adc)?));
    let options = Options {
        listen: client_address,
        socket,
        member_listen: adc.member_listen,
        leader_only: adc.frontends == AdcFrontends::Leader,
        live: live.clone(),
        policy: policy.subscribe(),
        virtual_ips: virtual_ips.subscribe(),
        own_certificate: watch::Sender::new(None),
        configure: Some(set::configure(config.clone())),
        vault,
        threads: adc.limits.threads.into(),
        metrics: metrics.clone(),
    };
    let (own_certificate, ports) = (options.own_certificate.subscribe(), options.ports());
    let served = serve(Adc::serve(options, replica.clone(), member.until));
    let (member_address, shown) = (adc.member_listen, StatusCounters::new(metrics));
    Ok(Started {
        handlers: admin::Adapter(hub.subscribe()).handlers(),
        reconfigure: Arc::new(move |effective| {
            let (next, next_users) = live_settings(Inputs::all(effective))?;
            policy.send_replace(Arc::new(policy_of(of(effective)?)?));
            hub.send_modify(|hub| *hub = hub.with_limits(next.limits));
            settings.send_replace(Arc::new(next));
            users.send_replace(next_users);
            virtual_ips.send_replace(virtual_ips_of(effective));
            Ok(())
        }),
        ports,
        detail: Arc::new(move || {
            let live = live.borrow().clone();
            let tls = live.tls.clone().or_else(|| own_certificate.borrow().clone());
            let mut detail = crate::server::detail(&replica, member_address, tls.as_ref(), &shown);
            detail["hasOwnCertificate"] = (live.tls.is_none() && tls.is_some()).into();
            public_detail(detail, replica.rules().is_err() || live.limits.registered_only)
        }),
        probed,
        ..Started::new(
            (node, config),
            client_address,
            Box::pin(serve_when_allowed(served, (is_allowed, stop), follow_users)),
        )
    })
}

const ADC: Protocol = Protocol {
    name: "ADC",
    transport: operator_api::config::Protocol::Tcp,
    request: &["HSUP ADBASE ADTIGR\n"],
    response: "ISUP ",
};

fn probed(config: &operator_api::MemberConfig) -> ClientPorts {
    let ServiceSettings::Adc(adc) = &config.service else {
        return ClientPorts::default();
    };
    ClientPorts {
        of_leader: vec![Port::new(&ADC, adc.listen, false)],
        of_every_member: adc.member_listen.map(|address| Port::new(&ADC, address, false)),
        proxy_networks: adc
            .limits
            .proxy_networks
            .iter()
            .filter_map(|network| network.parse().ok())
            .collect(),
    }
}

/// Runs the hub once it is allowed to open, or asked to stop. The users file is followed from the start.
async fn serve_when_allowed<T>(
    served: impl Future<Output = T>,
    (is_allowed, stop): (oneshot::Receiver<()>, replication::Shutdown),
    follow_users: impl Future<Output = std::convert::Infallible>,
) -> T {
    let opened = async {
        tokio::select! {
            _ = is_allowed => {}
            () = stop.requested() => {}
        }
        served.await
    };
    tokio::select! {
        ended = opened => ended,
        never = follow_users => match never {},
    }
}

fn virtual_ips_of(effective: &Effective) -> Vec<std::net::IpAddr> {
    // Invalid addresses are refused before a configuration takes effect.
    let addresses = member::config::virtual_ips(&effective.config).ok().flatten();
    let networks = addresses.iter().flat_map(net::address::Addresses::networks);
    networks.map(net::address::IpNet::addr).collect()
}

pub(crate) fn check(inputs: Inputs<'_>) -> anyhow::Result<Checked> {
    let adc = of(inputs.effective)?;
    policy_of(adc)?;
    let file = live_settings(inputs)?.1;
    let users = file.map(|file| admin::read_users(&file, adc.admission.exact_nicks));
    Ok(Checked {
        flaw: users.transpose()?.and_then(|users| users.flaw),
    })
}

fn of(effective: &Effective) -> anyhow::Result<&AdcSettings> {
    match &effective.config.service {
        ServiceSettings::Adc(adc) => Ok(adc),
        other => Err(anyhow!("field service.kind cannot change to {}", other.kind())),
    }
}

/// The status needs no token, so it leaves out the topic of a hub that admits only registered users.
fn public_detail(mut detail: serde_json::Value, is_closed: bool) -> serde_json::Value {
    if is_closed {
        detail["topic"] = serde_json::Value::Null;
    }
    detail
}

/// The options that may change while the hub runs, and the file of registered users. Reads the files that they name.
fn live_settings(inputs: Inputs<'_>) -> anyhow::Result<(LiveSettings, Option<TextInput>)> {
    let adc = of(inputs.effective)?;
    ensure!(
        adc.admission
            .redirect_when_full
            .as_deref()
            .is_none_or(are_addresses),
        "adc option redirectWhenFull: addresses must begin with adc://, adcs:// or dchub://, and be separated by commas"
    );
    let chain = inputs.get("service.tls.certFile", adc.tls.as_ref().map(|tls| &tls.cert_file));
    let key = inputs.get("service.tls.keyFile", adc.tls.as_ref().map(|tls| &tls.key_file));
    let tls = chain
        .zip(key)
        .map(|(chain, key)| Tls::load(chain, key))
        .transpose();
    let users = inputs.get("service.usersFile", adc.users_file.as_ref());
    if let Some(file) = &users {
        ensure!(
            adc.password_key_file.is_some(),
            "adc option usersFile: the passwords need a passwordKeyFile"
        );
        // Refuse an invalid users file. The owners would stay unregistered, so any user could take their nicks.
        admin::read_users(file, adc.admission.exact_nicks)?;
    }
    let size = |bytes: Bytes| usize::try_from(bytes.0).context("an adc option");
    let live = LiveSettings {
        limits: limits(adc),
        settings: settings(adc),
        connections_max: adc.limits.connections_max,
        connections_per_address_max: adc.limits.connections_per_address_max,
        line_bytes_max: size(adc.limits.line_bytes_max)?,
        send_queue_bytes_max: size(adc.limits.send_queue_bytes_max)?,
        slow_reader_max: Duration::from_secs(adc.limits.slow_reader_seconds_max.into()),
        keep_alive: Duration::from_secs(adc.limits.keep_alive_seconds.into()),
        history_lines_on_join: adc.hub.history_lines_on_join.into(),
        proxies: networks("proxyNetworks", &adc.limits.proxy_networks)?,
        tls: tls.map_err(|reason| anyhow!("adc option tls: {reason}"))?,
    };
    Ok((live, users))
}

fn policy_of(adc: &AdcSettings) -> anyhow::Result<Policy> {
    let class = |class| match class {
        AdcClass::Guest => Class::Guest,
        AdcClass::Registered => Class::Registered,
        AdcClass::Operator => Class::Operator,
        AdcClass::Owner => Class::Owner,
    };
    let admission = &adc.admission;
    ensure!(
        admission.tls_class_min.is_none() || adc.tls.is_some() || adc.password_key_file.is_some(),
        "adc option tlsClassMin needs tls, or a passwordKeyFile so that the hub can make its own certificate"
    );
    let mut policy = Policy::default();
    policy.chat = class(admission.chat_class_min);
    policy.private = class(admission.private_class_min);
    policy.search = class(admission.search_class_min);
    policy.download = class(admission.download_class_min);
    policy.tls = admission.tls_class_min.map(class);
    let lines_max = admission.chat_lines_max.unwrap_or(CHAT_LINES_MAX);
    policy.chat_lines_max = (lines_max > 0).then_some(lines_max.into());
    policy.nat.networks = networks("natNetworks", &admission.nat_networks)?;
    policy.nat.address = admission.nat_address;
    policy.visits_for_ms = u64::from(adc.hub.login_history_hours.unwrap_or(LOGIN_HISTORY_HOURS)) * 3_600_000;
    policy.forbid(&admission.forbidden_nicks, &admission.forbidden_words);
    Ok(policy)
}

fn networks(option: &str, networks: &[String]) -> anyhow::Result<Vec<BanTarget>> {
    let network = |text: &String| match ban_target(text) {
        network @ BanTarget::Network { .. } => Ok(network),
        _ => Err(anyhow!(
            "adc option {option}: `{text}` is not a network such as 10.0.0.0/8"
        )),
    };
    networks.iter().map(network).collect()
}

fn limits(adc: &AdcSettings) -> Limits {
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

fn settings(adc: &AdcSettings) -> Settings {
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
