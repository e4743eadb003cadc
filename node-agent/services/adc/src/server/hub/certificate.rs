//! The certificate of a hub whose options name none. The leader makes it once, and the directory keeps it, so that its
//! keyprint is the same on every member and survives a restore.

use adc_core::state::{Command, OwnCertificate};
use tokio::sync::watch;
use tracing::{info, warn};

use super::Hub;
use crate::server::Tls;

/// This member's view of the hub's own certificates.
pub(super) struct OwnTls {
    /// The certificates in the directory when `tls` was chosen.
    seen: Vec<OwnCertificate>,
    /// The vault's key at that time.
    key: Option<[u8; adc_core::vault::KEY_BYTES]>,
    /// The first of them that this member can decrypt.
    tls: Option<Tls>,
    shown: watch::Sender<Option<Tls>>,
}

impl OwnTls {
    pub(super) const fn new(shown: watch::Sender<Option<Tls>>) -> Self {
        Self {
            seen: Vec::new(),
            key: None,
            tls: None,
            shown,
        }
    }
}

impl Hub {
    /// The certificate for new connections.
    pub(super) fn tls(&self) -> Option<Tls> {
        self.options.tls.clone().or_else(|| self.certificate.tls.clone())
    }

    /// Adopts a certificate that the directory has gained.
    pub(super) fn follow_certificate(&mut self) {
        let Some(vault) = &self.vault else { return };
        let key = Some(vault.keys().current);
        let has_new_key = std::mem::replace(&mut self.certificate.key, key) != key;
        let changed = self.replica.local(|state| {
            let stored = state.own_certificates();
            (has_new_key || stored != self.certificate.seen).then(|| stored.to_vec())
        });
        let Some(stored) = changed else { return };
        let tls = stored.iter().find_map(|own| Tls::open(own, vault));
        if let Some(tls) = tls.as_ref().filter(|_| self.options.tls.is_none()) {
            info!(keyprint = tls.keyprint(), "serving the hub's own TLS certificate");
        }
        (self.certificate.seen, self.certificate.tls) = (stored, tls.clone());
        self.reconfigure_workers();
        self.certificate.shown.send_replace(tls);
    }

    /// On the leader: makes a certificate if this member has none to serve.
    pub(super) fn make_certificate(&self) {
        let is_needed = self.options.tls.is_none() && self.certificate.tls.is_none();
        let Some(vault) = self
            .vault
            .as_ref()
            .filter(|vault| is_needed && !vault.keys().is_locked && self.maintenance.has_lease())
        else {
            return;
        };
        match Tls::make(vault) {
            // A later tick tries again if this fails. Should both succeed, all members serve the first.
            Ok(made) => drop(self.maintenance.order(Command::AddCertificate(made))),
            Err(error) => warn!(%error, "cannot make a TLS certificate"),
        }
    }
}
