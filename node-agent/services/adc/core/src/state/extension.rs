//! The part of the directory that only members of log format 6 can read.
//!
//! It exists from the first entry of that format on, which a new leader commits at once. Earlier entries of a stored log
//! are applied without it.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{Account, AdcState, BanTarget, Order, SealedPassword, Visit};

/// The log format that introduced the login history, mutes of persons, address ranges, messages from the hub, bulk
/// changes of accounts, and the hub's own certificate.
pub const EXTENDED_FORMAT: u32 = 6;
/// Maximum number of the hub's own certificates. It makes another only when the key for passwords has changed.
const CERTIFICATES_MAX: usize = 8;

/// A stored format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Extension {
    /// The login history, in the order of departure.
    pub(super) visits: VecDeque<Visit>,
    pub(super) visits_for_ms: u64,
    /// The CIDs and addresses that mutes cover, each with the folded nick of its mute.
    pub(super) muted: BTreeMap<BanTarget, String>,
    /// The entries of the users file whose accounts were changed or removed by other means, by folded nick.
    pub(super) overridden: BTreeMap<String, Account>,
    /// Oldest first.
    pub(super) certificates: Vec<OwnCertificate>,
    pub(super) next_activity: u64,
}

impl Extension {
    pub(super) fn add_certificate(&mut self, certificate: OwnCertificate) {
        if self.certificates.len() == CERTIFICATES_MAX {
            self.certificates.remove(0);
        }
        self.certificates.push(certificate);
    }
}

/// A self-signed certificate, for a hub whose options name none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnCertificate {
    /// The certificate in PEM.
    pub certificate: String,
    /// The private key in PEM, encrypted like a password of the nick [`OwnCertificate::SEALED_AS`].
    pub key: SealedPassword,
}

impl OwnCertificate {
    /// Stands in for the nick when the key is encrypted. No nick contains a control character.
    pub const SEALED_AS: &'static str = "\ncertificate";
}

impl AdcState {
    /// Whether the log has an entry of [`EXTENDED_FORMAT`].
    #[must_use]
    pub const fn is_extended(&self) -> bool {
        self.extension.is_some()
    }

    /// The certificates that the hub has made, oldest first. A member serves the first one that it can decrypt.
    #[must_use]
    pub fn own_certificates(&self) -> &[OwnCertificate] {
        self.extension
            .as_ref()
            .map_or(&[], |extension| &extension.certificates)
    }

    /// Only for entries of [`EXTENDED_FORMAT`].
    pub(super) fn extend(&mut self) -> &mut Extension {
        self.extension.get_or_insert_default()
    }
}

impl Order {
    /// Whether only members of [`EXTENDED_FORMAT`] can read this order.
    #[must_use]
    pub const fn is_extended(&self) -> bool {
        matches!(
            self,
            Self::Ban {
                target: BanTarget::Range { .. },
                ..
            } | Self::MutePerson { .. }
                | Self::Announce { .. }
                | Self::Tell { .. }
                | Self::TellOperators { .. }
                | Self::ClearHistory
                | Self::FollowFile { .. }
                | Self::Import { .. }
                | Self::LinkedBan { .. }
                | Self::RenameAccount { .. }
                | Self::PutBot(_)
                | Self::RemoveBot { .. }
                | Self::BotSays { .. }
        )
    }
}
