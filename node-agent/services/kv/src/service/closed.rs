//! What a closed store needs besides its options: a certificate, and an empty list of tokens.

use std::collections::BTreeSet;

use anyhow::anyhow;
use base::TextInput;
use keys::Keys;
use kv_server::server::{AdminTokens, Entry, PROTOCOLS};
use member::config::Effective;
use net::front::Certificate;
use operator_api::config::KvSettings;

/// The admin tokens of this member's group.
pub(super) struct OfGroup(pub(super) Keys);

impl std::fmt::Debug for OfGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AdminTokens")
    }
}

impl AdminTokens for OfGroup {
    fn tokens(&self) -> Vec<String> {
        self.0.tokens()
    }

    fn tls(&self, server_name: &str) -> Option<rustls::ServerConfig> {
        member::admin::token_tls(&self.tokens(), server_name)
    }
}

/// Issues this process a certificate, if the store is closed.
pub(super) fn entry(effective: &Effective, kv: &KvSettings) -> anyhow::Result<Entry> {
    let Some(authority) = &effective.authority else {
        return Ok(if effective.is_closed {
            Entry::Pending
        } else {
            Entry::Open
        });
    };
    let [chain, key] = authority.issue(names(effective, kv))?.map(|pem| in_memory(&pem));
    Ok(Entry::Closed {
        certificate: Certificate::load(chain, key, &PROTOCOLS).map_err(|why| anyhow!(why))?,
        ca: authority.certificate.as_str().into(),
    })
}

/// The tokens of a closed store that names no file of them. A client's certificate is a credential too, and an edge cache
/// gets its group's tokens.
pub(super) fn no_tokens(effective: &Effective, kv: &KvSettings) -> Option<TextInput> {
    let is_needed =
        kv.tokens_file.is_none() && kv.client_ca_file.is_none() && effective.config.cache.is_none();
    (effective.is_closed && is_needed).then(|| in_memory(r#"{"tokens": []}"#))
}

/// The names under which clients may reach this process.
fn names(effective: &Effective, kv: &KvSettings) -> Vec<String> {
    let config = &effective.config;
    let advertised = [&config.peer.advertise, &config.admin.advertise].into_iter();
    let hosts = advertised.chain(&config.client_address).filter_map(|address| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    });
    let bound = [kv.listen.ip(), kv.member_listen.ip()].into_iter();
    let addresses = bound
        .filter(|address| !address.is_unspecified())
        .chain(config.leader_addresses());
    let mut names = BTreeSet::from(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    names.extend(hosts.chain(addresses.map(|address| address.to_string())));
    names.extend(kv.alternative_names.iter().cloned());
    names.into_iter().collect()
}

fn in_memory(text: &str) -> TextInput {
    TextInput::Memory {
        name: "the group's configuration".to_owned(),
        text: text.into(),
    }
}
