//! Connects the ADC hub to the agent: its options, its user list and moderation commands under `/v1/adc`, and its part
//! of the status.

mod passwords;
mod set;

use std::sync::Arc;

use adc_core::message::are_addresses;
use adc_core::state::AdcState;
use anyhow::{Context, anyhow, ensure};
use base::TextInput;
use member::config::Effective;
use member::health::{ClientPorts, Port, Protocol};
use member::service::{Checked, Inputs, Member, Started, serve, start_node};
use operator_api::config::{AdcSettings, ServiceSettings};
use tokio::sync::{oneshot, watch};

use crate::admin;
use crate::server::{BackupKey, HubAdmin, LiveSettings, Metrics, Options, StatusCounters, Tls};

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
    let options = Options {
        listen: client_address,
        socket,
        live: live.clone(),
        own_certificate: watch::Sender::new(None),
        configure: Some(set::configure(config.clone())),
        vault,
        metrics: metrics.clone(),
    };
    let (own_certificate, ports) = (options.own_certificate.subscribe(), options.ports());
    let served = serve(crate::server::serve(options, replica.clone(), member.until));
    let (member_address, shown) = (adc.member_listen, StatusCounters::new(metrics));
    Ok(Started {
        handlers: admin::Adapter(hub.subscribe()).handlers(),
        reconfigure: Arc::new(move |effective| {
            let (next, next_users) = live_settings(Inputs::all(effective))?;
            hub.send_modify(|hub| *hub = hub.with_limits(next.limits));
            settings.send_replace(Arc::new(next));
            users.send_replace(next_users);
            Ok(())
        }),
        ports,
        content: Arc::new({
            let replica = replica.clone();
            move || replica.local(|state| serde_json::json!({"topic": state.topic()}))
        }),
        detail: Arc::new(move || {
            let live = live.borrow().clone();
            let tls = live.tls.clone().or_else(|| own_certificate.borrow().clone());
            let mut detail = crate::server::detail(&replica, member_address, tls.as_ref(), &shown);
            detail["hasOwnCertificate"] = (live.tls.is_none() && tls.is_some()).into();
            detail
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
    // The hub spends no session ID on a client that offers `PROB`.
    request: &["HSUP ADBASE ADTIGR ADPROB\n"],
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
    let tls = tls.map_err(|reason| anyhow!("adc option tls: {reason}"))?;
    Ok((
        LiveSettings::new(adc, tls, virtual_ips_of(inputs.effective))?,
        users,
    ))
}
