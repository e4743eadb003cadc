//! Follows a member's credential files, and rotates the group's credentials without a restart.
//!
//! 1. Each member reports which credentials its files hold. Once all report the same new ones, each accepts them too.
//! 2. The leader commits new data keys, wrapped with the new credentials. A member that applies the entry presents them.
//! 3. Once all present them, each refuses the old ones, and closes the connections that they have opened.
//!
//! An edge cache, or a member that has missed all this, switches when it finds a member that presents the new ones.

use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use futures::future::join_all;
use replication::{ConfigVersion, KeyChange, Node};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::agreement::{KeyReport, PeerKeys, agreement, is_any_behind};
use super::cipher::{self, Key};
use super::credentials::Credentials;
use super::keyring::Fingerprint;
use super::{Keys, Known};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The old credentials stay valid for this long, so that a command that has just read the old token can finish.
const RETIRE_AFTER: Duration = Duration::from_secs(3);
/// After this long they are refused even if a member still uses them.
const RETIRE_AFTER_MAX: Duration = Duration::from_secs(30);
/// A pod raises no alarm while the kubelets may still be updating the other pods' Secrets.
const POD_ALARM_AFTER: Duration = Duration::from_secs(180);
/// Timeout of the leader's log entries, so that a leader without a quorum keeps following its files.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// What the rotation observes.
pub struct Surroundings {
    /// The member's Raft node.
    pub node: Node,
    /// Returns the other members. On an edge cache there are none.
    pub peers: Box<dyn Fn() -> Vec<PeerKeys> + Send + Sync>,
    /// The peer addresses of the seeds; empty without any.
    pub seeds: Vec<String>,
    /// Whether this process is an edge cache.
    pub is_cache: bool,
    /// Whether it runs in a pod.
    pub is_pod: bool,
}

struct Rotation {
    keys: Keys,
    around: Surroundings,
    /// Whether the wanted credentials differed from those in force at the start. In a group of one, they may be wrong.
    is_unconfirmed: bool,
    /// The wanted credentials, once another member was found to present them.
    presented_by_group: Option<Fingerprint>,
    /// The credentials that the peer port and gossip accept, starting with those that they present.
    installed: Vec<Fingerprint>,
    /// The credentials whose derived keys are in the data directory.
    written: Fingerprint,
    /// The data key and the newest version with which all of the configuration was last found encrypted.
    encrypted: Option<(Key, u64)>,
    agreed_since: Option<Instant>,
    pending_since: Option<Instant>,
    retiring_since: Option<Instant>,
}

/// For how long a condition has held; `None` if it does not.
fn lasting(since: &mut Option<Instant>, holds: bool) -> Option<Duration> {
    *since = holds.then(|| since.unwrap_or_else(Instant::now));
    since.map(|since| since.elapsed())
}

/// Never returns.
pub async fn follow(keys: Keys, around: Surroundings) {
    let mut history = around.node.config();
    let (is_unconfirmed, at_start) = {
        let known = keys.known();
        let is_unconfirmed = known.is_pending() && keys.0.files.secret.is_some();
        let at_start = known.retiring.as_ref().unwrap_or(&known.active);
        (is_unconfirmed, at_start.fingerprint.clone())
    };
    let mut rotation = Rotation {
        keys,
        around,
        is_unconfirmed,
        presented_by_group: None,
        installed: vec![at_start.clone()],
        written: at_start,
        encrypted: None,
        agreed_since: None,
        pending_since: None,
        retiring_since: None,
    };
    loop {
        rotation.step().await;
        tokio::select! {
            Ok(()) = history.changed() => {}
            () = base::next_tick(CHECK_INTERVAL) => {}
        }
    }
}

impl Rotation {
    async fn step(&mut self) {
        let read = self.read_files().await;
        self.probe().await;
        let (keys, peers) = (self.keys.clone(), (self.around.peers)());
        let (installed, change, report) = {
            let mut known = keys.known();
            let agreed = self.agreed(&known, &peers);
            self.retire(&mut known, &peers);
            self.raise_alarms(&known, agreed.as_ref().err());
            let lasted = lasting(&mut self.agreed_since, agreed.is_ok());
            let is_settled = agreed.is_ok_and(|needed| lasted >= Some(needed));
            let change = (is_settled && self.is_due(&known, &peers)).then(|| known.rotation());
            let report = KeyReport {
                active: known.fingerprint(&known.active),
                wanted: known.fingerprint(&known.in_files.wanted),
            };
            (self.install(&known, lasted.is_some()), change, report)
        };
        let (written, health) = (self.write_keys().await, self.around.node.health());
        keys.known().report = Some(report);
        match read.and(installed).and(written) {
            Ok(()) => health.well("credential files"),
            Err(error) => health.trouble(
                "credential files",
                format!("the credentials cannot be updated: {error:#}"),
            ),
        }
        if self.around.node.lease().is_valid() && !keys.known().is_witness {
            timeout(COMMIT_TIMEOUT, self.lead(change)).await.ok();
        }
    }

    async fn read_files(&mut self) -> anyhow::Result<()> {
        let (keys, last) = (self.keys.clone(), self.keys.known().in_files.present.clone());
        let read = move || {
            let files = &keys.0.files;
            anyhow::Ok((
                files.reread(&last)?,
                replication::has_trace_of_group(&files.data_dir),
            ))
        };
        let (in_files, has_group) = blocking(read).await??;
        let mut known = self.keys.known();
        if in_files.is_same(&known.in_files) {
            return Ok(());
        }
        if in_files.wanted.fingerprint != known.in_files.wanted.fingerprint {
            (self.agreed_since, self.is_unconfirmed) = (None, false);
        }
        if !has_group {
            known.active = in_files.present.clone();
        }
        known.in_files = in_files;
        known.update();
        Ok(())
    }

    /// Finds out whether the group has rotated without this member.
    async fn probe(&mut self) {
        let (node, wanted) = (&self.around.node, self.keys.known().in_files.wanted.clone());
        let is_pending = self.keys.known().is_pending();
        self.presented_by_group
            .take_if(|presented| !is_pending || *presented != wanted.fingerprint);
        let Some(derived) = wanted
            .derived
            .as_ref()
            .filter(|_| is_pending && self.presented_by_group.is_none())
        else {
            return;
        };
        let status = node.status();
        if status.ready && !self.around.is_cache {
            return;
        }
        let addresses = status
            .members
            .iter()
            .map(|member| &member.peer_address)
            .chain(&self.around.seeds);
        let pem = derived.pem.each_ref().map(String::as_str);
        if join_all(addresses.map(|address| node.peer_presents(address, pem)))
            .await
            .contains(&true)
        {
            self.presented_by_group = Some(wanted.fingerprint.clone());
        }
    }

    /// How long the present state must last before a rotation to the wanted credentials, or else what it takes.
    fn agreed(&self, known: &Known, peers: &[PeerKeys]) -> Result<Duration, String> {
        let [active, wanted] =
            [&known.active, &known.in_files.wanted].map(|one| one.derived.as_ref().map(|keys| &keys.token));
        if self.around.is_cache {
            let must_wait = self.keys.0.files.has_derived_certificates
                && active != wanted
                && self.presented_by_group.is_none();
            return if must_wait {
                Err("give it to the group's members too".to_owned())
            } else {
                Ok(Duration::ZERO)
            };
        }
        if peers.is_empty() && known.is_pending() && self.is_unconfirmed {
            return Err("run `quorate-agent accept-secret`".to_owned());
        }
        let agreed = agreement(&known.fingerprint(&known.in_files.wanted), peers);
        agreed.map_err(|names| format!("give it to {names} too, which must run this version or a later one"))
    }

    /// Whether the log should name the wanted credentials, and may.
    fn is_due(&self, known: &Known, peers: &[PeerKeys]) -> bool {
        let wanted = &known.in_files.wanted.fingerprint;
        let differs = match known.stored_bytes.is_empty() {
            true => known.is_pending() || is_any_behind(wanted, peers),
            false => known.stored.credentials != *wanted,
        };
        // The operator sends a pod's configuration again, and a group sends its edge caches'.
        let is_config_safe = self.around.is_pod
            || self.around.is_cache
            || !known.config.as_ref().is_some_and(|keys| keys.is_locked);
        differs && is_config_safe && !known.passwords.as_ref().is_some_and(|keys| keys.is_locked)
    }

    fn retire(&mut self, known: &mut Known, peers: &[PeerKeys]) {
        let is_needed = is_any_behind(&known.fingerprint(&known.active), peers);
        let after = if is_needed { RETIRE_AFTER_MAX } else { RETIRE_AFTER };
        if lasting(&mut self.retiring_since, known.retiring.is_some()) >= Some(after) {
            (known.retiring, self.retiring_since) = (None, None);
            info!("the rotation is complete: this member uses only the new credentials");
        }
    }

    /// Passes the credentials to present, and those to accept, to gossip and to the peer port.
    fn install(&mut self, known: &Known, is_agreed: bool) -> anyhow::Result<()> {
        let (node, wanted) = (&self.around.node, &known.in_files.wanted);
        let own = if self.presented_by_group.is_some() {
            wanted
        } else {
            &known.active
        };
        let mut accepted: Vec<&Arc<Credentials>> = vec![own];
        for other in [&known.active]
            .into_iter()
            .chain(&known.retiring)
            .chain(is_agreed.then_some(wanted))
        {
            if accepted.iter().all(|one| one.fingerprint != other.fingerprint) {
                accepted.push(other);
            }
        }
        let fingerprints = Vec::from_iter(accepted.iter().map(|one| one.fingerprint.clone()));
        if fingerprints == self.installed {
            return Ok(());
        }
        self.keys.0.gossip.rotate(
            &own.gossip_key,
            accepted[1..].iter().map(|one| &one.gossip_key[..]),
        );
        if let Some(derived) = own
            .derived
            .as_ref()
            .filter(|_| self.keys.0.files.has_derived_certificates)
        {
            let cas = Vec::from_iter(
                accepted
                    .iter()
                    .filter_map(|one| Some(one.derived.as_ref()?.pem[0].as_str())),
            );
            node.set_peer_certificates([&cas.join("\n"), &derived.pem[1], &derived.pem[2]])
                .map_err(anyhow::Error::msg)?;
            if self.installed.iter().any(|former| !fingerprints.contains(former)) {
                node.reauthenticate_peers();
            }
        }
        self.installed = fingerprints;
        Ok(())
    }

    /// Stores the keys in force, for the next start and for the commands on this machine.
    async fn write_keys(&mut self) -> anyhow::Result<()> {
        let (keys, active) = (self.keys.clone(), self.keys.known().active.clone());
        if active.fingerprint != self.written
            && let Some(derived) = active.derived.clone()
        {
            blocking(move || keys.0.files.derived.write(&derived)).await??;
            self.written = active.fingerprint.clone();
        }
        Ok(())
    }

    fn raise_alarms(&mut self, known: &Known, missing: Option<&String>) {
        let health = self.around.node.health();
        let what = if self.keys.0.files.secret.is_some() {
            "secret"
        } else {
            "admin token or password key"
        };
        let delay = if self.around.is_pod {
            POD_ALARM_AFTER
        } else {
            Duration::ZERO
        };
        let lasted = lasting(
            &mut self.pending_since,
            known.is_pending() || known.retiring.is_some(),
        );
        match missing.filter(|_| known.is_pending()) {
            _ if lasted < Some(delay) => health.well("rotation"),
            Some(missing) => health.trouble(
                "rotation",
                format!("this member's {what} differs from the group's, which stays in force: put that one back, or to rotate to the new one, {missing}"),
            ),
            None => health.trouble("rotation", format!("the {what} is being rotated, which takes a few seconds and needs a leader")),
        }
        let [config, passwords] =
            [&known.config, &known.passwords].map(|keys| keys.as_ref().is_some_and(|keys| keys.is_locked));
        let alarm = format!(
            "this member's {what} does not unwrap the group's data keys: put the former one back. If it is lost, run \
             `quorate-agent accept-secret`, and set the configuration or the passwords again"
        );
        if passwords && !known.is_witness {
            health.ineligible("data keys", alarm);
        } else if config && !self.around.is_pod {
            health.trouble("data keys", alarm);
        } else {
            health.well("data keys");
        }
    }

    /// Commits the rotation if one is due, and otherwise moves the configuration to the newest data key.
    async fn lead(&mut self, rotation: Option<KeyChange>) {
        let node = &self.around.node;
        if let Some(change) = rotation {
            if let Err(error) = node.change_keys(&change).await {
                warn!(%error, "cannot rotate the group's credentials; retrying");
            }
            return;
        }
        // An edge cache's keyring keeps the tokens with which its versions arrived.
        if self.around.is_cache {
            return;
        }
        let history = node.config().borrow().clone();
        let keys = self.keys.of_config();
        let Some(keys) = keys.clone().filter(|keys| keys.is_unwrapped) else {
            // A member that cannot read the configuration may have a wrong token.
            let is_readable = history
                .newest()
                .zip(keys)
                .map(|(newest, keys)| keys.open(&newest.bytes).is_ok());
            if is_readable.unwrap_or_else(|| self.keys.of_passwords().is_some()) {
                self.keys.create_data_keys(node).await;
            }
            return;
        };
        let goal = Some((keys.current, history.version()));
        for stored in history.versions().iter().filter(|_| self.encrypted != goal) {
            if cipher::open(&[keys.current], &stored.bytes).is_err()
                && let Ok(opened) = keys.open(&stored.bytes)
            {
                let change = KeyChange::Version(ConfigVersion {
                    bytes: keys.seal(opened).into(),
                    ..*stored
                });
                if node.change_keys(&change).await.is_err() {
                    return;
                }
            }
        }
        self.encrypted = goal;
    }
}
