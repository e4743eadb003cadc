//! One comparison of a group's profiles and devices with their resources. Does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use admin_client::ClientError;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::Recorder;
use kube::{Client, Resource as _, ResourceExt as _};
use operator_api::admin::boot::{
    self as admin, BootDevicesQuery, PAGE_DEVICES_MAX, ProfileProgress, Selection,
};
use operator_api::resources::{BootDevice, BootProfile};
use tokio::time::Instant;

use super::Link;
use crate::decoded::Decoded;
use crate::plan::boot::{
    BUILT_IN, ProfileState, Step, condense, declared_device, declared_profile, digest_of, is_armed, macs,
    next_profile, step,
};
use crate::records::{Index, Listed, Record, Update, add_finalizers, finish_deletions, whole, write};
use crate::status::records::Standing;
use crate::status::{boot, events};

/// Maximum number of devices that one round changes, and of statuses that it writes. A deletion waits for no more.
const CHANGES_MAX: usize = 250;

/// Requests that run at a time. The leader commits them together.
const REQUESTS_MAX: usize = 16;

/// How long a refused request is not repeated, because each attempt is a log entry.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// How long a device that can boot its profile is not checked again, unless either of them changes.
const CHECKED_FOR: Duration = Duration::from_secs(600);

/// What a group's rounds remember.
#[derive(Default)]
pub(super) struct Memory {
    /// The requests that the group has refused, each with the reason and the time.
    refusals: BTreeMap<Request, (String, Instant)>,
    /// Why a device cannot boot, and when that was checked, by the versions of all that it depends on.
    problems: BTreeMap<String, (Option<String>, Instant)>,
}

type Records = BTreeMap<String, admin::BootDevice>;
type Requests = Vec<(Request, Option<admin::OnTerms<admin::DeclaredDevice>>)>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    /// A device's name and digest.
    Device(String, String),
    ReleaseDevice(String),
    ReleaseProfile(String),
}

pub(super) struct Round<'a> {
    client: &'a Client,
    link: &'a Link,
    memory: &'a mut Memory,
    profiles: BTreeMap<String, ProfileState>,
    /// The MAC addresses that have a stored script, which overrides their records.
    scripted: BTreeSet<String>,
    checks_left: usize,
    /// Whether another round should follow at once.
    has_more: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(client: &'a Client, link: &'a Link, memory: &'a mut Memory) -> Self {
        memory.refusals.retain(|_, (_, at)| at.elapsed() < REFUSED_FOR);
        memory.problems.retain(|_, (problem, at)| {
            at.elapsed()
                < if problem.is_some() {
                    REFUSED_FOR
                } else {
                    CHECKED_FOR
                }
        });
        Self {
            client,
            link,
            memory,
            profiles: BUILT_IN
                .map(|name| (name.to_owned(), ProfileState::Ready(String::new())))
                .into(),
            scripted: BTreeSet::new(),
            checks_left: CHANGES_MAX,
            has_more: false,
        }
    }

    /// Returns whether another round should follow at once.
    pub(super) async fn run(
        mut self,
        (profile_index, profiles): (&Index<BootProfile>, Listed<BootProfile>),
        (device_index, devices): (&Index<BootDevice>, Listed<BootDevice>),
    ) -> Result<bool, ClientError> {
        let known = self.declared_devices().await?;
        // Deletions come first: they cancel installations, and free the identifiers of a renamed resource.
        let release = |name: String| {
            known
                .get(&name)
                .and_then(digest_of)
                .map(|_| Request::ReleaseDevice(name))
        };
        // A record whose resource is merely absent stays, as after a restore. But no installation starts without its order.
        // A group that wakes serves before it hears of a cancellation, so it hibernates without orders.
        let wanted = BTreeMap::from_iter(devices.wanted.iter().map(|device| (device.name_any(), device)));
        let repeats = |device| whole::<BootDevice>(device).is_ok_and(|own| own.spec.every_boot == Some(true));
        let unordered = known.values().filter(|record| match wanted.get(&record.name) {
            None => is_armed(record),
            Some(device) => {
                let is_assigned = digest_of(record).and(next_profile(record)).is_some();
                self.link.hibernates && (is_armed(record) || is_assigned && repeats(device))
            }
        });
        let unordered =
            Vec::from_iter(unordered.map(|record| (Request::ReleaseDevice(record.name.clone()), None)));
        let has_orders = !unordered.is_empty();
        if self.delete(device_index, devices.deleted, release).await? || self.send(unordered).await? {
            return Ok(true);
        }
        if self.link.hibernates {
            return Ok(has_orders);
        }
        if self.link.sets_finalizers {
            add_finalizers(self.client, &profiles.wanted).await;
            add_finalizers(self.client, &devices.wanted).await;
        }
        self.profiles(&profiles).await?;
        if !self.devices(&devices.wanted, &known).await? {
            self.delete(profile_index, profiles.deleted, |name| {
                Some(Request::ReleaseProfile(name))
            })
            .await?;
        }
        Ok(self.has_more)
    }

    /// Sends the request that `release` has for each deleted resource, and lets it go unless the group refuses. Returns
    /// whether any request has succeeded.
    async fn delete<R: Record>(
        &mut self,
        index: &Index<R>,
        mut deleted: Vec<Arc<Decoded<R>>>,
        release: impl Fn(String) -> Option<Request>,
    ) -> Result<bool, ClientError> {
        self.has_more |= deleted.len() > CHANGES_MAX;
        deleted.truncate(CHANGES_MAX);
        let requests = Vec::from_iter(
            deleted
                .iter()
                .filter_map(|resource| Some((release(resource.name_any())?, None))),
        );
        let (has_changed, mut updates) = (self.send(requests).await?, Vec::new());
        deleted.retain(|resource| {
            let refusal = release(resource.name_any()).and_then(|request| self.memory.refusals.get(&request));
            updates.extend(refusal.and_then(|(why, _)| {
                Update::of(resource, Standing::Stalled("Refused", why.clone()), |_| {})
            }));
            refusal.is_none()
        });
        write(self.client, updates).await;
        finish_deletions(self.client, index, deleted).await;
        Ok(has_changed)
    }

    async fn declared_devices(&self) -> Result<Records, ClientError> {
        let mut query = BootDevicesQuery {
            after: String::new(),
            only: Selection::Declared,
        };
        let mut all = BTreeMap::new();
        loop {
            let page = self.link.leader.boot_devices(&query).await?;
            let last = page.get(PAGE_DEVICES_MAX - 1).map(|device| device.name.clone());
            all.extend(page.into_iter().map(|device| {
                (
                    device.name.clone(),
                    admin::BootDevice {
                        variables: device.variables.as_ref().map(condense),
                        ..device
                    },
                )
            }));
            match last {
                Some(last) => query.after = last,
                None => return Ok(all),
            }
        }
    }

    /// Sends the changed profiles, and notes the state of each.
    async fn profiles(&mut self, resources: &Listed<BootProfile>) -> Result<(), ClientError> {
        let (listed, mut updates) = (self.link.leader.boot_profiles().await?, Vec::new());
        self.scripted = macs(listed.scripts.keys());
        let mut stored = BTreeMap::from_iter(
            listed
                .profiles
                .into_iter()
                .map(|profile| (profile.name.clone(), profile)),
        );
        for resource in &resources.wanted {
            let own = stored.remove(&resource.name_any());
            let (digest, version) = (own.clone().and_then(|own| own.declared), format!("{own:?}"));
            let standing = match whole(resource) {
                Ok(profile) => self.profile(profile, digest.clone()).await?,
                Err(standing) => standing,
            };
            let state = match (&standing, digest) {
                (Standing::InForce(_), _) => ProfileState::Ready(version),
                (_, Some(_)) => ProfileState::Outdated,
                (_, None) => ProfileState::Missing,
            };
            self.profiles.insert(resource.name_any(), state);
            updates.extend(Update::of(resource, standing, |_| {}));
        }
        write(self.client, updates).await;
        self.profiles.extend(
            resources
                .deleted
                .iter()
                .map(|resource| (resource.name_any(), ProfileState::Deleted)),
        );
        let by_hand = stored.into_values().filter(|own| own.declared.is_none());
        self.profiles
            .extend(by_hand.map(|own| (own.name, ProfileState::Ready(own.bytes.to_string()))));
        Ok(())
    }

    async fn profile(
        &mut self,
        resource: &BootProfile,
        stored: Option<String>,
    ) -> Result<Standing, ClientError> {
        let declared = declared_profile(&resource.spec);
        let was_ready = resource
            .status
            .as_ref()
            .is_some_and(|status| status.state(resource.meta()) == "ready");
        if was_ready && stored == Some(format!("{}{}", declared.profile.digest, admin::FILES_CHANGED)) {
            self.report_drift(&resource.object_ref(&()), "profile's files")
                .await;
        }
        let progress = match stored.is_some_and(|digest| digest == declared.profile.digest) {
            true => Ok(ProfileProgress::Stored),
            false => refusal(
                self.link
                    .leader
                    .declare_profile(&resource.name_any(), &declared)
                    .await,
            )?,
        };
        self.has_more |= progress == Ok(ProfileProgress::Fetching);
        Ok(boot::of_profile(progress))
    }

    /// Returns whether it has changed a record.
    async fn devices(
        &mut self,
        resources: &[Arc<Decoded<BootDevice>>],
        known: &Records,
    ) -> Result<bool, ClientError> {
        let (mut requests, mut updates) = (Vec::new(), Vec::new());
        for resource in resources {
            let standing = match whole(resource) {
                Ok(device) => self.device(device, known, &mut requests).await?,
                Err(standing) => Some(standing),
            };
            let Some(standing) = standing else { continue };
            let record = known.get(&resource.name_any());
            // The record of an edit that is held back may name a machine that must not be installed. The installation
            // can start again once the edit is in force.
            let is_held = !matches!(
                standing,
                Standing::InForce(_) | Standing::Stalled(boot::CANNOT_BOOT, _)
            );
            let is_deleted = |profile| self.profiles.get(profile) == Some(&ProfileState::Deleted);
            if record.is_some_and(|record| {
                is_held && is_armed(record)
                    || digest_of(record)
                        .and(next_profile(record))
                        .is_some_and(is_deleted)
            }) {
                requests.push((Request::ReleaseDevice(resource.name_any()), None));
            }
            if updates.len() < CHANGES_MAX {
                updates.extend(Update::of(resource, standing, |status| {
                    boot::show(status, record)
                }));
            }
        }
        requests.retain(|(request, _)| !self.memory.refusals.contains_key(request));
        self.has_more |= !requests.is_empty();
        let (has_changed, is_full) = (self.send(requests).await?, updates.len() == CHANGES_MAX);
        self.has_more |= write(self.client, updates).await && is_full;
        Ok(has_changed)
    }

    /// Returns a device's standing; `None` if the next round will tell, as after one of `requests`.
    async fn device(
        &mut self,
        device: &BootDevice,
        known: &Records,
        requests: &mut Requests,
    ) -> Result<Option<Standing>, ClientError> {
        let (name, order) = (device.name_any(), declared_device(device, &self.link.group_id));
        let (record, declared) = (known.get(&name), &order.device);
        let profile = self
            .profiles
            .get(&declared.profile)
            .unwrap_or(&ProfileState::Missing);
        let request = Request::Device(name.clone(), declared.digest.clone());
        let (request, drift) = match (step(declared, record, profile), record) {
            (Step::AwaitProfile, _) => {
                return Ok(Some(Standing::Pending(
                    "WaitingForProfile",
                    format!("the profile {} is not ready", declared.profile),
                )));
            }
            (Step::Nothing, Some(record)) if macs(&declared.macs).is_disjoint(&self.scripted) => {
                let inherited = known.get("default").and_then(digest_of);
                let versions =
                    crate::validate::hash(&format!("{} {profile:?} {inherited:?}", declared.digest));
                return self.check(device, record, format!("{name} {versions}")).await;
            }
            (Step::Nothing | Step::Declare, _) => (request, None),
            (Step::Restate(part), _) => (request, Some(part)),
            (Step::Reset, _) => (Request::ReleaseDevice(name), Some("assignment")),
        };
        if let Some((why, _)) = self.memory.refusals.get(&request) {
            return Ok(Some(Standing::Stalled("Refused", why.clone())));
        }
        if requests.len() < CHANGES_MAX {
            requests.push((request, Some(order)));
            if let Some(part) = drift {
                self.report_drift(&device.object_ref(&()), &format!("device's {part}"))
                    .await;
            }
        }
        Ok(None)
    }

    async fn report_drift(&self, resource: &ObjectReference, part: &str) {
        let note = format!("a command had changed the {part}: change the resource instead");
        let recorder = Recorder::new(self.client.clone(), crate::names::MANAGER.into());
        recorder
            .publish(&events::warning("DriftUndone", &note), resource)
            .await
            .ok();
    }

    /// The standing of a device whose record is what its resource says. The leader renders its profile for that.
    async fn check(
        &mut self,
        device: &BootDevice,
        record: &admin::BootDevice,
        versions: String,
    ) -> Result<Option<Standing>, ClientError> {
        if next_profile(record).is_some() && !self.memory.problems.contains_key(&versions) {
            if self.checks_left == 0 {
                self.has_more = true;
                return Ok(None);
            }
            self.checks_left -= 1;
            let problem = self.link.leader.boot_device(&record.name).await?.problem;
            self.memory
                .problems
                .insert(versions.clone(), (problem, Instant::now()));
        }
        Ok(Some(match self.memory.problems.get(&versions) {
            Some((Some(problem), _)) => Standing::Stalled(boot::CANNOT_BOOT, problem.clone()),
            _ => boot::of_device(record, &device.spec),
        }))
    }

    /// Sends the requests that were not refused lately. Returns whether any has succeeded.
    async fn send(&mut self, mut requests: Requests) -> Result<bool, ClientError> {
        requests.retain(|(request, _)| !self.memory.refusals.contains_key(request));
        requests.truncate(CHANGES_MAX);
        let leader = &self.link.leader;
        let sent = futures::stream::iter(requests).map(|(request, device)| async move {
            let outcome = match (&request, device) {
                (Request::Device(name, _), device) => {
                    leader.declare_device(name, &device.unwrap_or_default()).await
                }
                (Request::ReleaseDevice(name), _) => leader.release_device(name).await,
                (Request::ReleaseProfile(name), _) => leader.release_profile(name).await,
            };
            (request, refusal(outcome))
        });
        let mut has_changed = false;
        for (request, outcome) in sent.buffer_unordered(REQUESTS_MAX).collect::<Vec<_>>().await {
            match outcome? {
                Ok(()) => has_changed = true,
                Err(why) => drop(self.memory.refusals.insert(request, (why, Instant::now()))),
            }
        }
        Ok(has_changed)
    }
}

/// Tells the refusal of one request from a failure that ends the round.
fn refusal<T>(outcome: Result<T, ClientError>) -> Result<Result<T, String>, ClientError> {
    match outcome {
        Err(ClientError::Refused { status, error }) if matches!(status.as_u16(), 400 | 409 | 413 | 507) => {
            Ok(Err(error))
        }
        outcome => outcome.map(Ok),
    }
}
