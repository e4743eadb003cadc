//! The proxies that `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` name, in upper or lower case.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;

use super::{Environment, userinfo};

/// Selects the proxy for a request. The default uses no proxy.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    http: Option<Arc<ProxyVariable>>,
    https: Option<Arc<ProxyVariable>>,
}

/// An HTTP proxy.
#[derive(Debug)]
pub(crate) struct Proxy {
    /// The proxy's URI, without credentials.
    pub(crate) uri: Uri,
    /// The value of `Proxy-Authorization`.
    pub(crate) authorization: Option<HeaderValue>,
}

/// The parsed value of `HTTP_PROXY` or `HTTPS_PROXY`.
#[derive(Debug)]
struct ProxyVariable {
    /// The proxy, or why the variable's value is invalid. The error is deferred to the requests that need the proxy, so
    /// that it cannot keep a member from starting.
    proxy: Result<Proxy, String>,
    /// The value of `NO_PROXY`.
    exempt: String,
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, in upper or lower case.
    pub fn from_environment(environment: Environment<'_>) -> Self {
        let read = |name: &str| {
            let values = [name.to_owned(), name.to_lowercase()].map(|name| environment(&name));
            let mut values = values.into_iter().flatten().map(|value| value.trim().to_owned());
            values.find(|value| !value.is_empty())
        };
        let exempt = read("NO_PROXY").unwrap_or_default();
        // Handle `NO_PROXY=*` here, because hyper's matcher applies `*` only to host names and not to IP addresses.
        if exempt == "*" {
            return Self::default();
        }
        let setting = |name: &str| {
            Some(ProxyVariable {
                proxy: Proxy::parse(&read(name)?)
                    .map_err(|error| format!("{name} cannot be used: {error:#}")),
                exempt: exempt.clone(),
            })
        };
        Self {
            http: setting("HTTP_PROXY").map(Arc::new),
            https: setting("HTTPS_PROXY").map(Arc::new),
        }
    }

    /// The proxy for a server. Loopback addresses bypass the proxy, which would resolve them to its own machine.
    pub(crate) fn for_uri(&self, server: &Uri) -> anyhow::Result<Option<&Proxy>> {
        let setting = match server.scheme_str() {
            Some("https") => &self.https,
            _ => &self.http,
        };
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        setting
            .as_ref()
            .filter(|setting| !is_loopback && !setting.exempts(server))
            .map(|setting| setting.proxy.as_ref().map_err(|reason| anyhow!("{reason}")))
            .transpose()
    }
}

impl ProxyVariable {
    fn exempts(&self, server: &Uri) -> bool {
        let usual = if server.scheme_str() == Some("https") {
            443
        } else {
            80
        };
        let port = format!(":{}", server.port_u16().unwrap_or(usual));
        // hyper's matcher knows neither `*.example` nor ports.
        let entries = self.exempt.split(',').map(str::trim).map(|entry| {
            let host = entry
                .strip_suffix(&port)
                .filter(|_| entry.parse::<IpAddr>().is_err());
            host.unwrap_or(entry)
                .trim_start_matches("*.")
                .trim_matches(['[', ']'])
        });
        // The proxy is a dummy, because the matcher would silently ignore a proxy URL that it cannot parse.
        let matcher = Matcher::builder()
            .all("proxy")
            .no(Vec::from_iter(entries).join(","))
            .build();
        matcher.intercept(server).is_none()
    }
}

impl Proxy {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let mut url = match text.contains("://") {
            true => userinfo::parse(text)?,
            false => userinfo::parse(&format!("http://{text}"))?,
        };
        let authorization = userinfo::take_basic(&mut url);
        ensure!(
            !url.as_str().contains('@'),
            "percent-encode `/`, `?` and `#` in the proxy's password"
        );
        Ok(Self {
            uri: url.origin().ascii_serialization().parse()?,
            authorization,
        })
    }
}
