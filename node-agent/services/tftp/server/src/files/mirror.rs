//! Copies the inventory of devices and profiles to edge caches, by a long poll beside that of the file list.
//!
//! ```text
//! request   the cache's postcard Cursor, if it has one
//! response  one message with a postcard Head, then one for each Record that has changed since the cursor
//! ```
//!
//! A profile's new version takes effect at a cache together with its files, which may take long to cross the WAN link.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use replication::{AskError, ReplyStream, same_lineage};
use serde::{Deserialize, Serialize};
use tftp_core::inventory::{
    Assignment, Change, DEVICES, Device, DeviceName, DeviceRecord, Inventory, Profile, ProfileName,
    StoredFiles as _,
};
use tftp_core::path::FilePath;
use tftp_core::state::{Command, TftpState};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::peer::{
    LIST_WAIT, Request, await_message, decode, encode, encode_request, next_message, outdated,
};
use super::{FileUpstream, FilesOf, Group};

/// Delay before a failed poll is retried. The file list reports an unreachable group, so this one stays quiet.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Maximum number of devices in one log entry: at most 11 MB.
const DEVICES_PER_ENTRY_MAX: usize = 1000;
/// Maximum number of profiles in one log entry.
const PROFILES_PER_ENTRY_MAX: usize = 16;

/// The version of the inventory that an edge cache has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    group: Option<Uuid>,
    changed: u64,
    /// The profiles that the access rules withhold from the cache; `None` if they withhold everything.
    withheld: Option<BTreeSet<ProfileName>>,
}

/// Changed records by name. `None` removes one.
type Devices = BTreeMap<DeviceName, Option<DeviceRecord>>;
type Profiles = BTreeMap<ProfileName, Option<Profile>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Head {
    cursor: Cursor,
    restored_at: u64,
    /// Whether all records follow, so that the cache must remove any others.
    is_whole: bool,
    records: u64,
}

#[derive(Serialize, Deserialize)]
enum Record {
    Device(DeviceName, DeviceRecord),
    Profile(ProfileName, Profile),
}

impl<G: Group> FilesOf<G> {
    /// Handles [`Request::Inventory`].
    pub(super) async fn handle_inventory(
        self,
        known: Option<Cursor>,
        has_rules: bool,
    ) -> Result<ReplyStream, AskError> {
        let mut sharing = self.inner.sharing.subscribe();
        let known = known.filter(|known| self.is_same_view(known, has_rules));
        if let Some(known) = &known {
            let has_news = |state: &TftpState| state.inventory().changed() > known.changed;
            self.await_news(has_news, &mut sharing, Instant::now() + LIST_WAIT)
                .await?;
        }
        let known = known.filter(|known| self.is_same_view(known, has_rules));
        let (head, records) = self.changes_since(known.as_ref(), has_rules);
        self.check_current()?;
        if known.is_some_and(|known| known.changed > head.cursor.changed) {
            return Err(outdated());
        }
        let head = std::iter::once(self.stamped(&encode(&head)));
        let records = records.into_iter().map(|record| encode(&record));
        Ok(stream::iter(head.chain(records).map(Ok)).boxed())
    }

    fn is_same_view(&self, known: &Cursor, has_rules: bool) -> bool {
        known.group == self.inner.group.uuid()
            && known.withheld == self.local(|state| self.withheld(state.inventory(), has_rules))
    }

    fn withheld(&self, inventory: &Inventory, has_rules: bool) -> Option<BTreeSet<ProfileName>> {
        let sharing = self.inner.sharing.borrow();
        let withholds = |path: String| {
            let sharing = sharing.as_ref().zip(FilePath::try_new(&path).ok());
            sharing.is_some_and(|(sharing, path)| (sharing.withholds)(&path, has_rules))
        };
        let names = inventory.profiles().map(|(name, ..)| name);
        let names = names.filter(|name| withholds(name.script_path())).cloned();
        (!withholds(Device::Default.script_path())).then(|| names.collect())
    }

    fn changes_since(&self, known: Option<&Cursor>, has_rules: bool) -> (Head, Vec<Record>) {
        let group = self.inner.group.uuid();
        self.local(|state| {
            let inventory = state.inventory();
            let since = known
                .map(|known| known.changed)
                .filter(|since| *since >= inventory.removed());
            let (withheld, mut records) = (self.withheld(inventory, has_rules), Vec::new());
            if let Some(withheld) = &withheld {
                for (name, profile, changed) in inventory.profiles() {
                    if Some(changed) > since && !withheld.contains(name) {
                        records.push(Record::Profile(name.clone(), profile.clone()));
                    }
                }
                for (name, record) in inventory
                    .devices_after(None)
                    .filter(|(_, own)| Some(own.changed) > since)
                {
                    // Without its record, the device would get the default profile.
                    let mut record = record.for_cache();
                    if record.profile().is_some_and(|profile| withheld.contains(profile)) {
                        record.variables.clear();
                    }
                    records.push(Record::Device(name.clone(), record));
                }
            }
            let head = Head {
                cursor: Cursor {
                    group,
                    changed: inventory.changed(),
                    withheld,
                },
                restored_at: inventory.restored_at(),
                is_whole: since.is_none(),
                records: records.len() as u64,
            };
            (head, records)
        })
    }

    /// Keeps this edge cache's inventory equal to its group's, or empty if its `prefixes` leave the devices out.
    pub(super) async fn keep_mirroring(&self, link: &impl FileUpstream, prefixes: &[String]) -> Infallible {
        let covers = |prefix: &String| DEVICES.starts_with(prefix) || prefix.starts_with(DEVICES);
        if !prefixes.is_empty() && !prefixes.iter().any(covers) {
            let mut nothing = Head {
                is_whole: true,
                ..Head::default()
            };
            nothing.cursor.changed = self.local(|state| state.inventory().changed());
            while self
                .take_records(
                    (nothing.clone(), Devices::new(), Profiles::new()),
                    &Profiles::new(),
                )
                .await
                .is_err()
            {
                sleep(RETRY_AFTER).await;
            }
            return std::future::pending().await;
        }
        let (mut head, mut waiting) = (None::<Head>, Profiles::new());
        loop {
            let is_due = |state: &TftpState| {
                waiting
                    .iter()
                    .any(|(name, new)| !lacks_files(state, name, new.as_ref()))
            };
            let polled = tokio::select! {
                polled = self.poll_inventory(link, head.as_ref().map(|head| head.cursor.clone())) => polled,
                () = self.await_local(is_due), if !waiting.is_empty() => {
                    let unchanged = head.clone().map(|head| Head { is_whole: false, ..head });
                    unchanged.map(|head| (head, Devices::new(), Profiles::new())).ok_or_else(String::new)
                }
            };
            match async { self.take_records(polled?, &waiting).await }.await {
                Ok(taken) => (head, waiting) = (Some(taken.0), taken.1),
                Err(why) => {
                    tracing::debug!(why, "could not copy the group's devices and profiles; retrying");
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Commits the group's changes, and the profiles that were `waiting`. Returns those that still wait for their files.
    async fn take_records(
        &self,
        (head, devices, mut profiles): (Head, Devices, Profiles),
        waiting: &Profiles,
    ) -> Result<(Head, Profiles), String> {
        for (name, new) in waiting.iter().filter(|_| !head.is_whole) {
            profiles.entry(name.clone()).or_insert_with(|| new.clone());
        }
        let (waiting, changes) = self.local(|state| {
            let own = state.inventory();
            // An installation cannot be undone, so it never gets outdated answers.
            let is_ordered = |name: &ProfileName| {
                let records = own.devices_after(None).map(|(_, record)| record);
                let mut records = records.chain(devices.values().flatten());
                records.any(|record| {
                    record.will_boot(name) && record.assignment.iter().any(Assignment::is_pending)
                })
            };
            let mut waiting = profiles.clone();
            waiting.retain(|name, new| lacks_files(state, name, new.as_ref()) && !is_ordered(name));
            profiles.extend(
                waiting
                    .keys()
                    .map(|name| (name.clone(), own.profile(name).cloned())),
            );
            (waiting, differences(own, &head, devices, profiles))
        });
        for change in changes {
            let proposed = self.inner.group.propose(Command::Boot(Box::new(change))).await;
            proposed.map_err(|error| error.to_string())?;
        }
        Ok((head, waiting))
    }

    async fn poll_inventory(
        &self,
        link: &impl FileUpstream,
        known: Option<Cursor>,
    ) -> Result<(Head, Devices, Profiles), String> {
        // The group withholds protected profiles from a cache without rules, which does not mean that they are gone.
        if !self.inner.group.is_current() {
            return Err("this edge cache is not ready".to_owned());
        }
        let request = self.marked(encode_request(&Request::Inventory(known)));
        let mut replies = link.ask(0, request, None).await.map_err(|error| error.0)?;
        let first = timeout(2 * LIST_WAIT, await_message(&mut replies)).await;
        let first = first.map_err(|_| "no response")??;
        let (head, stamp): (Head, _) =
            postcard::take_from_bytes(&first).map_err(|error| error.to_string())?;
        self.expect_config(stamp)?;
        // The file list decides which group is this cache's, and refuses an unrelated, empty one.
        let groups = link.followed_group().zip(head.cursor.group);
        if !groups.is_some_and(|(followed, group)| same_lineage(followed, group)) {
            return Err("the response is from another group than the files".to_owned());
        }
        let (mut devices, mut profiles) = (BTreeMap::new(), BTreeMap::new());
        for _ in 0..head.records {
            match decode(&next_message(&mut replies).await?)? {
                Record::Device(name, record) => drop(devices.insert(name, Some(record))),
                Record::Profile(name, profile) => drop(profiles.insert(name, Some(profile))),
            }
        }
        Ok((head, devices, profiles))
    }
}

/// Whether this cache can serve its present version of a profile, but not yet the `new` one.
fn lacks_files(state: &TftpState, name: &ProfileName, new: Option<&Profile>) -> bool {
    let is_whole = |profile: &Profile| {
        profile
            .paths(name)
            .iter()
            .all(|path| state.version(path).is_some())
    };
    state.inventory().profile(name).is_some_and(is_whole) && !new.is_none_or(is_whole)
}

/// The log entries that make `own` equal to the group's inventory.
fn differences(own: &Inventory, head: &Head, mut devices: Devices, mut profiles: Profiles) -> Vec<Change> {
    if head.is_whole {
        for (name, _) in own.devices_after(None) {
            devices.entry(name.clone()).or_default();
        }
        for (name, ..) in own.profiles() {
            profiles.entry(name.clone()).or_default();
        }
    }
    devices.retain(|name, record| own.device(name) != record.as_ref().map(|record| (name, record)));
    profiles.retain(|name, profile| own.profile(name) != profile.as_ref());
    // Between two entries, no machine may lack its record and get the default profile.
    let mut devices = Vec::from_iter(devices);
    devices
        .sort_by_key(|(name, record)| (*name == DeviceName::Identifier(Device::Default)) != record.is_none());
    let entry = |devices: &[_], profiles: &[_], changed| Change::Mirror {
        devices: devices.to_vec(),
        profiles: profiles.to_vec(),
        restored_at: head.restored_at,
        changed,
    };
    let profiles = Vec::from_iter(profiles);
    let profiles = profiles
        .chunks(PROFILES_PER_ENTRY_MAX)
        .map(|part| entry(&[], part, own.changed()));
    let devices = devices
        .chunks(DEVICES_PER_ENTRY_MAX)
        .map(|part| entry(part, &[], own.changed()));
    let end = (head.cursor.changed != own.changed()).then(|| entry(&[], &[], head.cursor.changed));
    profiles.chain(devices).chain(end).collect()
}
