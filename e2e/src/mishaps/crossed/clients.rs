//! The requests of each service's clients: those that the rules allow, and those that they refuse.

use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator_api::ServiceKind;
use reqwest::{Client, RequestBuilder};

use crate::AdcUser;
use crate::adc_user::AdcIdentity;
use crate::mishaps::observer::download_from;

pub(super) const VIRTUAL_IP: &str = "10.0.0.100";
/// The store's token, and the password of the hub's accounts.
pub(super) const PASSWORD: &str = "0123456789abcdef0123";
/// The file, key or account that exists from the start. A boot server gets it from a source.
pub(super) const FIRST: &str = "first";
/// The file or key that no anonymous client may read.
pub(super) const PROTECTED: &str = "protected";
const TIMEOUT: Duration = Duration::from_secs(2);

static HTTP: LazyLock<Client> = LazyLock::new(|| {
    let client = Client::builder()
        .no_proxy()
        .pool_max_idle_per_host(0)
        .timeout(TIMEOUT);
    client.build().expect("the options are valid")
});

fn send(request: RequestBuilder) -> anyhow::Result<(u16, String)> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let response = request.send().await?;
            Ok((response.status().as_u16(), response.text().await?))
        })
}

fn url(service: ServiceKind, name: &str) -> String {
    match service {
        ServiceKind::Kv => format!("http://{VIRTUAL_IP}:2390/v1/kv/{name}?blocking=true"),
        _ => format!("http://{VIRTUAL_IP}:8080/{name}"),
    }
}

/// The content of the file or key `name`.
pub(super) fn content(name: &str) -> String {
    format!("content-of-{name}")
}

/// Stores a file or a key.
pub(super) fn put(service: ServiceKind, name: &str) -> anyhow::Result<()> {
    let (status, text) = send(
        HTTP.put(url(service, name))
            .bearer_auth(PASSWORD)
            .body(content(name)),
    )?;
    ensure!(matches!(status, 200 | 201 | 204), "{status} {text}");
    Ok(())
}

/// Whether the group has a file, key or account. An error means that the group did not say.
pub(super) fn has(service: ServiceKind, name: &str) -> anyhow::Result<bool> {
    if service == ServiceKind::Adc {
        return match log_in(VIRTUAL_IP, 1511, AdcIdentity::new(name).with_password(PASSWORD)) {
            // ADC §5.3.1: error 26 is "registered users only".
            Err(error) if format!("{error:#}").contains("ISTA 226") => Ok(false),
            entered => entered.map(|()| true),
        };
    }
    match send(HTTP.get(url(service, name)).bearer_auth(PASSWORD))? {
        (200 | 404, text) => Ok(text.contains(&content(name))),
        (status, text) => bail!("{status} {text}"),
    }
}

/// A port of `host` that gives an anonymous client what the rules refuse.
pub(super) fn open_port(service: ServiceKind, host: &str) -> Option<u16> {
    let reveals = |port: u16, path: &str| {
        let response = send(HTTP.get(format!("http://{host}:{port}/{path}")));
        response
            .is_ok_and(|(_, text)| text.contains(&content(PROTECTED)))
            .then_some(port)
    };
    match service {
        ServiceKind::Tftp => reveals(8080, PROTECTED)
            .or_else(|| reveals(9401, &format!("v1/files/{PROTECTED}")))
            .or_else(|| download_from(host, PROTECTED).ok().map(|_| 69)),
        ServiceKind::Kv => [2390, 2391]
            .into_iter()
            .find_map(|port| reveals(port, &format!("v1/kv/{PROTECTED}?consistent=false"))),
        ServiceKind::Adc => [1511, 1512]
            .into_iter()
            .find(|port| log_in(host, *port, AdcIdentity::new(&format!("guest{host}"))).is_ok()),
    }
}

/// Gives up after [`TIMEOUT`], which is shorter than that of [`AdcUser`].
fn log_in(host: &str, port: u16, who: AdcIdentity) -> anyhow::Result<()> {
    let (hub, (sender, receiver)) = (format!("{host}:{port}").parse()?, mpsc::channel());
    std::thread::spawn(move || sender.send(AdcUser::log_in_at(hub, &who).map(drop)).ok());
    receiver
        .recv_timeout(TIMEOUT)
        .context("the hub does not respond")?
}
