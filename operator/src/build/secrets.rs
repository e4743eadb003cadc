//! A group's Secrets. The admin token is generated once; the peer certificates are rotated.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::metadata;
use crate::names::{PASSWORD_KEY, TOKEN_KEY, server_tls_secret};
use crate::validate::Validated;

/// The Secret with the token. For services with passwords it also holds the key that encrypts them.
pub(crate) fn token_secret(group: &Validated, token: &str, password_key: Option<&str>) -> Secret {
    let mut secret = secret(group, group.names.token_secret(), [(TOKEN_KEY, token)]);
    if let Some(key) = password_key {
        let data = secret.data.get_or_insert_default();
        data.insert(PASSWORD_KEY.to_owned(), ByteString(key.as_bytes().to_vec()));
    }
    secret
}

/// The Secret with a copy of the password encryption key. It has no owner, so it outlives the hub, and retained volumes
/// stay readable.
pub(crate) fn password_key_secret(group: &Validated, key: &str) -> Secret {
    let mut secret = secret(group, group.names.password_key_secret(), [(PASSWORD_KEY, key)]);
    secret.metadata.owner_references = None;
    secret
}

/// The CA of a group's peer certificates, in PEM. Its key is kept in a Secret that no pod mounts; without the key,
/// every renewal would need a new CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ca {
    pub certificate: String,
    pub key: String,
    /// Certificates of previous CAs that are still trusted.
    pub previous: String,
}

/// Entry of the Secret that holds [`Ca::previous`].
pub(crate) const PREVIOUS_KEY: &str = "previous.crt";

pub(crate) fn ca_secret(group: &Validated, ca: &Ca) -> Secret {
    let mut secret = secret(
        group,
        group.names.ca_secret(),
        [
            ("tls.crt", ca.certificate.as_str()),
            ("tls.key", &ca.key),
            (PREVIOUS_KEY, &ca.previous),
        ],
    );
    secret.type_ = Some("kubernetes.io/tls".to_owned());
    secret
}

/// The peer certificates that members mount, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerCertificates {
    /// The CA bundle that members trust.
    pub ca_bundle: String,
    pub certificate: String,
    pub key: String,
}

/// The Secret with the certificates between peers. Its entries have the names that `kubernetes.io/tls` and
/// cert-manager use.
pub(crate) fn peer_tls_secret(group: &Validated, certificates: &PeerCertificates) -> Secret {
    let mut secret = secret(
        group,
        group.names.peer_tls_secret(),
        [
            ("ca.crt", certificates.ca_bundle.as_str()),
            ("tls.crt", &certificates.certificate),
            ("tls.key", &certificates.key),
        ],
    );
    secret.type_ = Some("kubernetes.io/tls".to_owned());
    secret
}

/// The Secrets with the CA and the certificate of a store's client ports. They have the same entries as those of the
/// peers. The CA outlives the resource if its volumes do, because clients trust it.
pub(crate) fn server_secrets(group: &Validated, ca: &Ca, certificate: &PeerCertificates) -> [Secret; 2] {
    let mut secrets = [ca_secret(group, ca), peer_tls_secret(group, certificate)];
    secrets[0].metadata.name = Some(group.names.server_ca_secret());
    secrets[0]
        .metadata
        .owner_references
        .take_if(|_| group.storage.is_kept());
    secrets[1].metadata.name = Some(server_tls_secret(&group.names.resource));
    secrets
}

fn secret<const N: usize>(group: &Validated, name: String, entries: [(&str, &str); N]) -> Secret {
    Secret {
        metadata: metadata(group, name),
        data: Some(BTreeMap::from(entries.map(|(key, value)| {
            (key.to_owned(), ByteString(value.as_bytes().to_vec()))
        }))),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    }
}
