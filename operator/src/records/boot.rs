//! Keeps each `TftpCluster`'s profiles and devices equal to their resources. Each group has a task of its own, so that
//! thousands of devices delay no repair of a group. Does I/O.

mod round;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin_client::AdminClient;
use base::error_chain;
use futures::StreamExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Client, Resource as _};
use operator_api::resources::{BootDevice, BootProfile, TftpCluster};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{GroupKey, Index, Listed, Record, finish_deletions, report_unobserved};
use crate::api_server::api_in;
use crate::metrics::Metrics;
use round::{Memory, Round};

/// The way to a group's leader.
#[derive(Clone)]
pub(crate) struct Link {
    pub leader: AdminClient,
    /// The group's UUID, which a restore changes.
    pub group_id: String,
    /// See [`Shared::sets_finalizers`](crate::controller::Shared::sets_finalizers).
    pub sets_finalizers: bool,
    /// Whether the group is about to hibernate.
    pub hibernates: bool,
}

/// The tasks of all groups, in one namespace or in all.
pub(crate) struct BootRecords {
    client: Client,
    profiles: Index<BootProfile>,
    devices: Index<BootDevice>,
    workers: Mutex<BTreeMap<GroupKey, Worker>>,
}

struct Worker {
    /// `None` while the group must be left alone, or has no leader. Each notification starts a round.
    link: watch::Sender<Option<Link>>,
    /// See [`BootRecords::is_disarmed`].
    is_disarmed: Arc<AtomicBool>,
    /// Dropping it ends the task.
    _task: JoinSet<()>,
}

impl BootRecords {
    pub(crate) fn new(client: Client) -> Arc<Self> {
        Arc::new(Self {
            client,
            profiles: Index::default(),
            devices: Index::default(),
            workers: Mutex::default(),
        })
    }

    /// Watches the resources. `exists` says whether a group has its resource. Never returns.
    pub(crate) async fn run(
        &self,
        watching: &Client,
        namespace: Option<&str>,
        metrics: &Metrics,
        exists: impl Fn(&GroupKey) -> bool + Copy,
    ) {
        let profiles = self.profiles.follow(api_in(watching, namespace), metrics.clone());
        let devices = self.devices.follow(api_in(watching, namespace), metrics.clone());
        let changes = futures::stream::select(profiles, devices).for_each(|key| {
            if let Some(worker) = self.workers().get(&key) {
                worker.link.send_modify(|_| {});
            }
            std::future::ready(())
        });
        tokio::join!(
            changes,
            report_unobserved(&self.client, &self.profiles, exists),
            report_unobserved(&self.client, &self.devices, exists)
        );
    }

    /// Tells a group's task where its leader is, and starts that task the first time.
    pub(crate) fn attend(&self, key: GroupKey, link: Option<Link>) {
        let mut workers = self.workers();
        let worker = workers.entry(key).or_insert_with_key(|key| {
            let (link, mut task) = (watch::Sender::new(None), JoinSet::new());
            let indexes = (self.profiles.clone(), self.devices.clone());
            let is_disarmed = Arc::<AtomicBool>::default();
            task.spawn(work(
                self.client.clone(),
                key.clone(),
                indexes,
                link.subscribe(),
                is_disarmed.clone(),
            ));
            Worker {
                link,
                is_disarmed,
                _task: task,
            }
        });
        let place = |link: &Option<Link>| {
            link.as_ref().map(|link| {
                (
                    link.leader.address().to_owned(),
                    link.group_id.clone(),
                    link.hibernates,
                )
            })
        };
        worker
            .link
            .send_if_modified(|known| place(&std::mem::replace(known, link)) != place(known));
    }

    /// Whether the task has withdrawn the installations of a group that is about to hibernate.
    pub(crate) fn is_disarmed(&self, key: &GroupKey) -> bool {
        self.workers()
            .get(key)
            .is_some_and(|worker| worker.is_disarmed.load(Ordering::Relaxed))
    }

    /// Ends the tasks of the groups that are gone.
    pub(crate) fn keep(&self, is_there: impl Fn(&GroupKey) -> bool) {
        self.workers().retain(|key, _| is_there(key));
    }

    fn workers(&self) -> MutexGuard<'_, BTreeMap<GroupKey, Worker>> {
        self.workers.lock()
    }
}

async fn work(
    client: Client,
    key: GroupKey,
    (profiles, devices): (Index<BootProfile>, Index<BootDevice>),
    mut links: watch::Receiver<Option<Link>>,
    is_disarmed: Arc<AtomicBool>,
) {
    let mut memory = Memory::default();
    loop {
        let link = links.borrow_and_update().clone();
        let mut listed = profiles.of(&key).zip(devices.of(&key));
        if link.as_ref().is_some_and(|link| link.hibernates) {
            // The group's own records show its installations, even if the operator may not list the resources.
            listed.get_or_insert_default();
        }
        let pause = match (link, listed) {
            (Some(link), Some((mut own_profiles, mut own_devices))) => {
                is_disarmed.fetch_and(link.hibernates, Ordering::Relaxed);
                if own_profiles.deleted.len() + own_devices.deleted.len() > 0 {
                    let created = creation_of(&client, &key).await;
                    end_foreign_deletions(&client, &profiles, &mut own_profiles, &created).await;
                    end_foreign_deletions(&client, &devices, &mut own_devices, &created).await;
                }
                let is_unused = own_profiles.wanted.len()
                    + own_profiles.deleted.len()
                    + own_devices.wanted.len()
                    + own_devices.deleted.len()
                    == 0;
                let round = Round::new(&client, &link, &mut memory);
                let outcome = round
                    .run((&profiles, own_profiles), (&devices, own_devices))
                    .await
                    .map_err(|error| error_chain(&error));
                is_disarmed.store(link.hibernates && outcome == Ok(false), Ordering::Relaxed);
                profiles.note(&key, outcome.clone().map(drop));
                devices.note(&key, outcome.clone().map(drop));
                match outcome {
                    Ok(true) => Duration::ZERO,
                    _ if is_unused => UNUSED_INTERVAL,
                    _ => POLL_INTERVAL,
                }
            }
            _ => POLL_INTERVAL,
        };
        // Many resources often change together, and the watch needs a moment to deliver the statuses of this round.
        tokio::time::sleep(ROUND_GAP).await;
        tokio::time::timeout(pause, links.changed()).await.ok();
    }
}

/// When the group's resource was created; `None` if it is gone or being deleted. A watch may not know that yet.
async fn creation_of(client: &Client, key: &GroupKey) -> kube::Result<Option<Time>> {
    let api = Api::<TftpCluster>::namespaced(client.clone(), &key.namespace);
    let found = api.get_metadata_opt(&key.name).await?;
    let living = found.filter(|found| found.metadata.deletion_timestamp.is_none());
    Ok(living.and_then(|found| found.metadata.creation_timestamp))
}

/// Leaves in `listed` only the deletions that happened during the life of the group that was `created` then. Any other ends
/// without an effect: it must reach neither the last backup of a dying group, nor a group that is restored from that.
async fn end_foreign_deletions<R: Record>(
    client: &Client,
    index: &Index<R>,
    listed: &mut Listed<R>,
    created: &kube::Result<Option<Time>>,
) {
    let deleted = std::mem::take(&mut listed.deleted);
    // The next round asks again.
    let Ok(created) = created else { return };
    let foreign;
    (listed.deleted, foreign) = deleted.into_iter().partition(|resource| {
        let times = created.as_ref().zip(resource.meta().deletion_timestamp.as_ref());
        times.is_some_and(|(created, deleted)| created.0 < deleted.0)
    });
    finish_deletions(client, index, foreign).await;
}

/// The shortest time between two rounds of a group.
const ROUND_GAP: Duration = Duration::from_millis(500);

/// How often a group is asked for the stages of its devices.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How often a group without such resources is asked for installations that lack one.
const UNUSED_INTERVAL: Duration = Duration::from_secs(60);
