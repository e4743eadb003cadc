//! One comparison of a group's profiles and devices with their resources. Does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use admin_client::ClientError;
use futures::StreamExt as _;
use kube::{Client, ResourceExt as _};
use operator_api::admin::boot::{
    self as admin, BootDevicesQuery, PAGE_DEVICES_MAX, ProfileProgress, Selection,
};
use operator_api::resources::{BootDevice, BootProfile};
use tokio::time::Instant;

use super::Link;
use crate::decoded::Decoded;
use crate::plan::boot::{declared_device, declared_profile};
use crate::records::{Update, whole, write};
use crate::status::boot;
use crate::status::records::Standing;

/// Maximum number of devices that one round changes, and of statuses that it writes. A deletion waits for no more.
const CHANGES_MAX: usize = 250;

/// Requests that run at a time. The leader commits them together.
const REQUESTS_MAX: usize = 16;

/// How long a refused request is not repeated, because each attempt is a log entry.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// The requests that the group has refused, each with the reason and the time.
#[derive(Default)]
pub(super) struct Refusals(BTreeMap<Request, (String, Instant)>);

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
    refusals: &'a mut Refusals,
    /// Whether another round should follow at once.
    has_more: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(client: &'a Client, link: &'a Link, refusals: &'a mut Refusals) -> Self {
        refusals.0.retain(|_, (_, at)| at.elapsed() < REFUSED_FOR);
        Self {
            client,
            link,
            refusals,
            has_more: false,
        }
    }

    /// Returns whether another round should follow at once.
    pub(super) async fn run(
        mut self,
        profiles: &[Arc<Decoded<BootProfile>>],
        devices: &[Arc<Decoded<BootDevice>>],
    ) -> Result<bool, ClientError> {
        let known = self.declared_devices().await?;
        // Deletions come first: they cancel installations, and free the identifiers of a renamed resource.
        let wanted = BTreeSet::from_iter(devices.iter().map(|device| device.name_any()));
        let is_gone =
            |device: &&admin::BootDevice| digest_of(device).is_some() && !wanted.contains(&device.name);
        let gone = known
            .values()
            .filter(is_gone)
            .map(|device| (Request::ReleaseDevice(device.name.clone()), None));
        let gone = Vec::from_iter(gone);
        if self.send(gone).await? {
            return Ok(true);
        }
        let (usable, outdated) = self.profiles(profiles).await?;
        let described = BTreeSet::from_iter(profiles.iter().map(|profile| profile.name_any()));
        self.devices(devices, &known, [&usable, &outdated, &described])
            .await?;
        Ok(self.has_more)
    }

    async fn declared_devices(&self) -> Result<BTreeMap<String, admin::BootDevice>, ClientError> {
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
                        variables: None,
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

    /// Returns the profiles that the group has as they are meant, and those of which it has a former version.
    async fn profiles(
        &mut self,
        resources: &[Arc<Decoded<BootProfile>>],
    ) -> Result<(BTreeSet<String>, BTreeSet<String>), ClientError> {
        let listed = self.link.leader.boot_profiles().await?.profiles;
        let mut stored =
            BTreeMap::from_iter(listed.into_iter().map(|profile| (profile.name, profile.declared)));
        let mut usable = BTreeSet::from(["local", "raspberry-pi"].map(str::to_owned));
        let (mut outdated, mut updates) = (BTreeSet::new(), Vec::new());
        for resource in resources {
            let digest = stored.remove(&resource.name_any()).flatten();
            let is_stored = digest.is_some();
            let standing = match whole(resource) {
                Ok(profile) => self.profile(profile, digest).await?,
                Err(standing) => standing,
            };
            if matches!(standing, Standing::InForce(_)) {
                usable.insert(resource.name_any());
            } else if is_stored {
                outdated.insert(resource.name_any());
            }
            updates.extend(Update::of(resource, standing, |_| {}));
        }
        write(self.client, updates).await;
        let gone = stored.iter().filter(|(_, digest)| digest.is_some());
        let gone = Vec::from_iter(gone.map(|(name, _)| (Request::ReleaseProfile(name.clone()), None)));
        self.send(gone).await?;
        usable.extend(
            stored
                .into_iter()
                .filter(|(_, digest)| digest.is_none())
                .map(|(name, _)| name),
        );
        Ok((usable, outdated))
    }

    async fn profile(
        &mut self,
        resource: &BootProfile,
        stored: Option<String>,
    ) -> Result<Standing, ClientError> {
        let declared = declared_profile(&resource.spec);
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

    /// `described` has the profiles that have a resource, whether or not they are `usable`.
    async fn devices(
        &mut self,
        resources: &[Arc<Decoded<BootDevice>>],
        known: &BTreeMap<String, admin::BootDevice>,
        [usable, outdated, described]: [&BTreeSet<String>; 3],
    ) -> Result<(), ClientError> {
        let (mut requests, mut updates) = (Vec::new(), Vec::new());
        for resource in resources {
            let (name, mut standing) = (resource.name_any(), whole(resource).err());
            let (record, mut is_in_force) = (known.get(&name), false);
            if let Some(device) = resource.whole() {
                let order = declared_device(device, &self.link.group_id);
                let declared = &order.device;
                let request = Request::Device(name.clone(), declared.digest.clone());
                let has_profile = usable.contains(&declared.profile) || described.contains(&declared.profile);
                let is_current = |record: &&admin::BootDevice| {
                    digest_of(record) == Some(&declared.digest) && (has_profile || !is_armed(record))
                };
                // An installation must not boot a version that is about to be replaced. Any other edit must not wait for
                // the new version, because the group refuses that until the devices have its variables.
                let can_boot = usable.contains(&declared.profile)
                    || declared.installation.is_none() && outdated.contains(&declared.profile);
                if let Some(record) = record.filter(is_current) {
                    (standing, is_in_force) = (Some(boot::of_device(record, &device.spec)), true);
                } else if !can_boot {
                    standing = Some(Standing::Pending(
                        "WaitingForProfile",
                        format!("the profile {} is not ready", declared.profile),
                    ));
                } else if let Some((why, _)) = self.refusals.0.get(&request) {
                    standing = Some(Standing::Stalled("Refused", why.clone()));
                } else if requests.len() < CHANGES_MAX {
                    requests.push((request, Some(order)));
                }
            }
            // The record of an edit that is held back may name a machine that must not be installed. The installation
            // can start again once the edit is in force.
            if standing.is_some() && !is_in_force && record.is_some_and(is_armed) {
                requests.push((Request::ReleaseDevice(name), None));
            }
            if let Some(standing) = standing.filter(|_| updates.len() < CHANGES_MAX) {
                updates.extend(Update::of(resource, standing, |status| {
                    boot::show(status, record)
                }));
            }
        }
        requests.retain(|(request, _)| !self.refusals.0.contains_key(request));
        self.has_more |= !requests.is_empty();
        self.send(requests).await?;
        let is_full = updates.len() == CHANGES_MAX;
        self.has_more |= write(self.client, updates).await && is_full;
        Ok(())
    }

    /// Sends the requests that were not refused lately. Returns whether any has succeeded.
    async fn send(
        &mut self,
        mut requests: Vec<(Request, Option<admin::OnTerms<admin::DeclaredDevice>>)>,
    ) -> Result<bool, ClientError> {
        requests.retain(|(request, _)| !self.refusals.0.contains_key(request));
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
                Err(why) => drop(self.refusals.0.insert(request, (why, Instant::now()))),
            }
        }
        Ok(has_changed)
    }
}

fn digest_of(device: &admin::BootDevice) -> Option<&String> {
    device.declaration.as_ref()?.digest.as_ref()
}

/// Whether a resource's installation would start if its machine booted now.
fn is_armed(device: &admin::BootDevice) -> bool {
    let assignment = device.assignment.as_ref();
    digest_of(device).is_some()
        && assignment.is_some_and(|own| own.once && own.started_unix_ms.is_none())
        && device.progress().0 != "waiting"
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
