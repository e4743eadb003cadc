//! Encryption between members.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::group::LocalName;

/// Mutual TLS between members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.mode == 'Secret') == has(self.secretRef)")
        .message("`tls.secretRef` must be set with mode 'Secret', and may not be set otherwise")
)]
pub struct TlsSpec {
    /// Source of the members' certificates. `Disabled`: none; members use plain TCP. `SelfIssued`: the operator issues
    /// and renews them. `Secret`: from `secretRef`. Default: `SelfIssued`.
    #[serde(default)]
    pub mode: TlsMode,
    /// With mode `Secret`: a Secret with `ca.crt`, `tls.crt` and `tls.key`, shared by all members, as cert-manager
    /// writes it. The certificate must have the DNS name `<name>-members.<namespace>.svc`. Members reload it without a
    /// restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<LocalName>,
}

/// TLS for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientTls {
    /// A Secret with `tls.crt` and `tls.key`, shared by all members, as cert-manager writes it. Members reload it
    /// without a restart.
    pub secret_ref: LocalName,
}

/// Where the members' certificates come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// No certificates: members use plain TCP.
    Disabled,
    /// The operator issues and renews the certificates.
    #[default]
    SelfIssued,
    /// From a Secret that the operator does not write.
    Secret,
}
