//! What a template sees of the request. Pure.

use std::net::IpAddr;

use minijinja::Value;
use serde::{Deserialize, Serialize};

use super::table::{Misses, mapping, parse_mac};

/// A key counts as made from a value of the request if one contains the other and both have at least this many letters
/// and digits. Half a MAC address has as many, and shorter texts match by chance.
const PART_LENGTH_MIN: usize = 6;

/// A client's request for a file that is rendered from a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateRequest {
    /// The name as the client sent it.
    pub name: String,
    /// The client's address.
    pub client: IpAddr,
    /// The address that the client sent its request to, if this member knows it.
    pub server: Option<IpAddr>,
    /// HTTP's `Host` header. Empty if there is none.
    pub host: String,
    /// HTTP's query, without the `?` and not yet decoded. Empty if there is none.
    pub query: String,
    /// HTTP's `User-Agent` header. Empty if there is none.
    pub user_agent: String,
}

impl TemplateRequest {
    /// A request without anything that only HTTP has. An unspecified `server` counts as unknown.
    #[must_use]
    pub fn new(name: &str, client: IpAddr, server: Option<IpAddr>) -> Self {
        let server = server.map(|server| server.to_canonical());
        Self {
            name: name.to_owned(),
            client: client.to_canonical(),
            server: server.filter(|server| !server.is_unspecified()),
            host: String::new(),
            query: String::new(),
            user_agent: String::new(),
        }
    }
}

/// The variable `request`, and the values that the client has chosen.
#[derive(Debug, Default)]
pub(super) struct Asked {
    pub(super) value: Value,
    /// The capture groups, query parameters and the client's address, each reduced by [`plain`].
    values: Vec<String>,
    /// The name and the headers, likewise. They hold so much text that only an equal key comes from them.
    texts: Vec<String>,
    query_misses: Misses,
}

impl Asked {
    pub(super) fn new(request: &TemplateRequest, groups: &[(String, String)]) -> Self {
        let query = Vec::from_iter(url::form_urlencoded::parse(request.query.as_bytes()).into_owned());
        let values = groups.iter().chain(&query).map(|(_, value)| plain(value));
        let host = match request.server {
            _ if !request.host.is_empty() => Some(request.host.clone()),
            Some(IpAddr::V6(server)) => Some(format!("[{server}]")),
            server => server.map(|server| server.to_string()),
        };
        let query_misses = Misses::default();
        let fields = [
            ("name", Some(request.name.trim_start_matches('/').into())),
            ("query", Some(mapping(&query, &query_misses))),
            ("user_agent", Some(request.user_agent.as_str().into())),
            ("server", request.server.map(|server| server.to_string().into())),
            ("host", host.map(Value::from)),
        ];
        let texts = [&request.name, &request.user_agent, &request.host];
        Self {
            value: Value::from_pairs(
                fields
                    .into_iter()
                    .filter_map(|(name, value)| Some((name, value?))),
            ),
            values: values.chain([plain(&request.client.to_string())]).collect(),
            texts: texts
                .into_iter()
                .filter(|text| !text.is_empty())
                .map(|text| plain(text))
                .collect(),
            query_misses,
        }
    }

    /// The query parameters that the template has looked for in vain. This ends the rendering's use of them.
    pub(super) fn take_missing_parameters(&self) -> impl Iterator<Item = String> + use<> {
        self.query_misses.take().into_iter()
    }

    /// Whether `key` identifies a device or comes from the request, also if the template has changed its spelling.
    pub(super) fn has(&self, key: &str) -> bool {
        // A query parameter that was not sent is undefined, which as a key is empty.
        if parse_mac(key).is_some() || key.is_empty() && !self.query_misses.is_empty() {
            return true;
        }
        let key = plain(key);
        let is_related = |value: &String| {
            *value == key
                || value.len().min(key.len()) >= PART_LENGTH_MIN
                    && (value.contains(&key) || key.contains(value))
        };
        self.values.iter().any(is_related) || self.texts.contains(&key)
    }
}

/// The letters and digits of `text`, in lower case.
fn plain(text: &str) -> String {
    let kept = text.chars().filter(|character| character.is_alphanumeric());
    kept.flat_map(char::to_lowercase).collect()
}
