//! The hub's options that may change while it runs.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use adc_core::peer::Setting;
use adc_core::session::bot::ban_target;
use adc_core::session::{Nat, Policy};
use adc_core::state::{BanTarget, Class, Limits};
use anyhow::{anyhow, ensure};
use net::front::ConnectionLimit;
use operator_api::config::{AdcClass, AdcSettings};
use replication::Health;
use tokio::sync::watch;

use super::counters::Counters;
use super::tls::{CERTIFICATE, Tls};

/// The defaults of `loginHistoryHours` and `chatLinesMax`.
const LOGIN_HISTORY_HOURS: u16 = 7 * 24;
const CHAT_LINES_MAX: u16 = 30;

/// The options in force, and what is parsed or loaded from them. A change disconnects no user.
#[derive(Debug, Clone)]
pub struct LiveSettings {
    /// The options as they are declared.
    pub settings: Arc<AdcSettings>,
    /// The limits that travel in the log's commands.
    pub limits: Limits,
    /// The rights of each class, and the filters.
    pub policy: Policy,
    /// Networks of load balancers, whose connections start with a PROXY header.
    pub proxies: Vec<BanTarget>,
    /// The certificate for `adcs://`. Without it the hub makes its own, if it has a vault.
    pub tls: Option<Tls>,
    /// The virtual IPs. Their users are told to reconnect when the leader changes.
    pub virtual_ips: Vec<IpAddr>,
}

impl LiveSettings {
    /// Parses the options. The error names the option that is invalid.
    pub fn new(adc: &AdcSettings, tls: Option<Tls>, virtual_ips: Vec<IpAddr>) -> anyhow::Result<Self> {
        Ok(Self {
            settings: Arc::new(adc.clone()),
            limits: limits(adc),
            policy: policy_of(adc)?,
            proxies: networks("proxyNetworks", &adc.limits.proxy_networks)?,
            tls,
            virtual_ips,
        })
    }

    pub(super) fn set_limit(&self, limit: &ConnectionLimit) {
        let limits = &self.settings.limits;
        limit.set(
            limits.connections_max as usize,
            limits.connections_per_address_max,
        );
    }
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

/// Shows or changes options for the owner with this nick, and returns the response for that owner. `None` means that
/// this member cannot act as the leader now, so that the request is retried.
pub type Configure =
    Arc<dyn Fn(String, Setting) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> + Send + Sync>;

/// Keeps the connection limit current, and reloads the current certificate's files. Never returns.
pub(super) async fn follow(
    mut live: watch::Receiver<Arc<LiveSettings>>,
    limit: &ConnectionLimit,
    health: Health,
) {
    loop {
        let current = live.borrow_and_update().clone();
        current.set_limit(limit);
        health.well(CERTIFICATE);
        let reload = async {
            if let Some(tls) = &current.tls {
                tls.follow(health.clone()).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            Ok(()) = live.changed() => {}
            () = reload => {}
        }
    }
}

/// What all connections of a member share.
#[derive(Debug)]
pub(super) struct WorkerShared {
    pub(super) live: Arc<LiveSettings>,
    /// The configured certificate, or else the hub's own.
    pub(super) tls: Option<Tls>,
    pub(super) nat: Arc<Nat>,
    pub(super) counters: Arc<Counters>,
}

impl WorkerShared {
    pub(super) fn new(live: Arc<LiveSettings>, tls: Option<Tls>, counters: Arc<Counters>) -> Arc<Self> {
        let nat = Arc::new(live.policy.nat.clone());
        Arc::new(Self {
            live,
            tls,
            nat,
            counters,
        })
    }

    /// Whether this is the address of a load balancer.
    pub(super) fn is_proxy(&self, address: IpAddr) -> bool {
        self.live.proxies.iter().any(|network| network.holds(address))
    }

    /// The limit of one user's send queue, in bytes.
    pub(super) fn queue_bytes_max(&self) -> usize {
        self.live.settings.limits.send_queue_bytes_max.in_memory()
    }
}
