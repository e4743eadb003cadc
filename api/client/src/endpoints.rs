//! Every route of the admin port, each declared once. The member's router, its access decisions and the methods of
//! [`AdminClient`] follow from this table.
//!
//! A JSON route goes to the leader, unless its description says otherwise.

use operator_api::admin::boot::{
    self, BootDevice, BootDevicesQuery, BootProfile, BootProfiles, DeclaredDevice, DeclaredProfile,
    DeviceEdited, EditsOnTerms, Marked, OnTerms, ProfileProgress, ProfileStored,
};
use operator_api::admin::config::{
    ApplyConfig, ConfigApplied, ConfigEdited, ConfigRevision, ConfigShown, EditConfig, FilesOutcome,
    FilesRequest, KeysStatus, Origins,
};
use operator_api::admin::devices::{Devices, DevicesQuery};
use operator_api::admin::hub::{
    HubAccount, HubAudit, HubBan, HubBot, HubBotMessage, HubDone, HubEvents, HubImport, HubImportReport,
    HubLogin, HubMute, HubOrder, HubRename, HubUser,
};
use operator_api::admin::tokens::AdminToken;
use operator_api::admin::tokens::TokenScope::{Backup, Bot, Files, Read};
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, Undeleted, VERSIONS_MAX};
use operator_api::admin::{
    AddLearner, Difference, Holdings, Identity, Initialize, MemberRef, MemberStatus, NamePreview, NameQuery,
    RecordBackup, Recover,
};
use operator_api::config::read_rules::ReadRules;
use operator_api::verdict::{ContinuousStatus, GroupOrigin};
use serde::{Deserialize, Serialize};

use crate::route::Access::{self, Public, Token, TokenToChange};
use crate::route::{Endpoint, LIST_BYTES_MAX, Method, Output, Route, Timeout, endpoints, given_or};
use crate::{AdminClient, ClientError};

/// Only the group's token.
const GROUP: Access = Token(&[]);
/// Reading what a boot server has stored, and what its clients have requested.
const READ: Access = Token(&[Read, Files]);

/// Size limit of a request with a configuration: twice that of a stored version, whose refusal says more.
pub const CONFIG_REQUEST_BYTES_MAX: usize = 8 << 20;
/// Size limit for a configuration in a response. The group stores at most 4 MiB, but a member's own files may have more.
const CONFIG_RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Size limit of a selection from the trash, with room for white space around each ID.
const SELECTION_BYTES_MAX: usize = 32 * VERSIONS_MAX;
/// Size limit of a hub's import: about 400,000 accounts.
const IMPORT_BYTES_MAX: usize = 32 << 20;

/// The query of [`RESTORED_ELSEWHERE`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveQuery {
    /// The archive's absolute path, or its URL and its server.
    pub archive: String,
}

/// The query of [`CONFIG`] and [`CONFIG_ORIGINS`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VersionQuery {
    /// A version of the configuration; by default the one in force on the member.
    pub version: Option<u64>,
}

/// The query of [`HUB_EVENTS`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventsQuery {
    /// The number of the first event; by default that of the next one.
    pub from: Option<u64>,
    /// How long to wait for the first event. The member's limit is also the default.
    pub wait_seconds: Option<u64>,
}

endpoints! {
    json {
        /// The status of any member.
        STATUS: Get "/v1/status", Public, timeout = Timeout::Status;
        fn status() -> MemberStatus;
        /// Commits an entry that changes nothing, which proves that the group can store a write.
        PROBE: Post "/v1/probe", READ, output = Output::EmptyObject, timeout = Timeout::Membership;
        fn probe();
        /// To any member: the path of a link that logs a browser in to the status page.
        LOGIN_LINK: Post "/v1/login-link", READ;
        fn login_link() -> String;

        /// Bootstraps a group with this member as its only voter.
        INITIALIZE: Post "/v1/membership/initialize", GROUP, timeout = Timeout::Membership;
        fn initialize(group: &Initialize) -> Identity;
        /// Admits a member that has an empty disk.
        ADD_LEARNER: Post "/v1/membership/add-learner", GROUP, timeout = Timeout::Membership;
        fn add_learner(member: &AddLearner) -> Identity;
        /// Gives the new member its identity.
        JOIN: Post "/v1/membership/join", GROUP, output = Output::EmptyObject, timeout = Timeout::Membership;
        fn join(identity: &Identity);
        /// Makes a learner a voter.
        PROMOTE: Post "/v1/membership/promote", GROUP, output = Output::EmptyObject, timeout = Timeout::Membership;
        fn promote(member: &MemberRef);
        /// Removes a member for good.
        REMOVE: Post "/v1/membership/remove", GROUP, output = Output::EmptyObject, timeout = Timeout::Membership;
        fn remove(member: &MemberRef);
        /// Transfers leadership. Without a node ID the leader chooses.
        TRANSFER: Post "/v1/membership/transfer", GROUP, output = Output::EmptyObject, timeout = Timeout::Membership;
        fn transfer(member: &MemberRef);
        /// To every member. Returns whether this member knew the edge cache.
        FORGET_CACHE: Post "/v1/membership/forget-cache", GROUP, timeout = Timeout::Membership;
        fn forget_cache(name: &str) -> bool;
        /// To any member: whether its verdict covers this edge cache.
        KNOWS_CACHE: Get "/v1/membership/caches/{name}", GROUP;
        fn knows_cache[name]() -> bool;

        /// The data that a surviving member could contribute to a disaster recovery. It names files.
        HOLDINGS: Get "/v1/recovery", GROUP, timeout = Timeout::Membership;
        fn holdings() -> Holdings;
        /// Tells a surviving member to restart as the only voter of a new group.
        RECOVER: Post "/v1/recovery", GROUP, output = Output::Accepted, timeout = Timeout::Membership;
        fn recover(group: &Recover);
        /// Refused if the group's archive has changes that this surviving member lacks, or cannot be read.
        CHECK_ARCHIVE: Get "/v1/recovery/archive", GROUP, timeout = Timeout::Membership;
        fn check_archive();
        /// To any member: the progress of continuous backup; `None` if it is off.
        CONTINUOUS_BACKUP: Get "/v1/backup/continuous", Public;
        fn continuous_backup() -> Option<ContinuousStatus>;
        /// To any member: what the group began from; `None` outside a group.
        ORIGIN: Get "/v1/backup/origin", Public;
        fn origin() -> Option<GroupOrigin>;
        /// To any member: the last log index that the group has from its backup, if it runs on machines and was restored from
        /// elsewhere than this archive.
        RESTORED_ELSEWHERE: Get "/v1/backup/restored-elsewhere", Token(&[Backup]);
        fn restored_elsewhere(query: &ArchiveQuery) -> Option<u64>;
        /// To any member: the keys that encrypt the group's backups; none unless it runs on machines.
        BACKUP_KEYS: Get "/v1/backup/keys", Token(&[Backup]);
        fn backup_keys() -> operator_api::config::GroupKeys;
        /// To any member: reports on scheduled backups.
        RECORD_BACKUP: Post "/v1/backup/record", Token(&[Backup]), timeout = Timeout::Membership;
        fn record_backup(record: &RecordBackup);

        /// To any member: a version of the configuration, which holds secrets.
        CONFIG: Get "/v1/config", GROUP, response_bytes_max = CONFIG_RESPONSE_BYTES_MAX;
        fn config_version(query: &VersionQuery) -> ConfigShown;
        /// To any member: the owner of each option.
        CONFIG_ORIGINS: Get "/v1/config/origins", GROUP;
        fn config_origins(query: &VersionQuery) -> Origins;
        /// To any member: the newest versions, oldest first.
        CONFIG_HISTORY: Get "/v1/config/history", GROUP;
        fn config_history() -> Vec<ConfigRevision>;
        /// Replaces the configuration. A retry makes no further version.
        APPLY_CONFIG: Post "/v1/config", GROUP, timeout = Timeout::Membership,
            request_bytes_max = CONFIG_REQUEST_BYTES_MAX, response_bytes_max = CONFIG_RESPONSE_BYTES_MAX;
        fn apply_config(request: &ApplyConfig) -> ConfigApplied;
        /// Changes options, unless another writer owns their document.
        EDIT_CONFIG: Post "/v1/config/edit", GROUP, timeout = Timeout::Membership,
            request_bytes_max = CONFIG_REQUEST_BYTES_MAX, response_bytes_max = CONFIG_RESPONSE_BYTES_MAX;
        fn edit_config(request: &EditConfig) -> ConfigEdited;
        /// To any member: puts its own files into force, and says how that has ended.
        APPLY_FILES: Post "/v1/config/files", GROUP, timeout = Timeout::Membership,
            response_bytes_max = CONFIG_RESPONSE_BYTES_MAX;
        fn apply_files(request: &FilesRequest) -> FilesOutcome;
        /// Keeps the change that is being tried. Returns the group's version.
        CONFIRM_CONFIG: Post "/v1/config/confirm", GROUP, timeout = Timeout::Membership;
        fn confirm_config() -> u64;
        /// To any member: the rules that the group enforces besides its own.
        FORMER_RULES: Get "/v1/config/former-rules", GROUP;
        fn former_rules() -> Vec<ReadRules>;
        /// Enforces these rules too. Returns the group's version.
        ADD_FORMER_RULES: Post "/v1/config/former-rules", GROUP, timeout = Timeout::Membership,
            request_bytes_max = CONFIG_REQUEST_BYTES_MAX;
        fn add_former_rules(sets: &[ReadRules]) -> u64;
        /// Drops all former rules. Returns the group's version.
        DROP_FORMER_RULES: Post "/v1/config/former-rules/drop", GROUP, timeout = Timeout::Membership;
        fn drop_former_rules() -> u64;

        /// To any member: the state of a rotation.
        KEYS: Get "/v1/keys", GROUP;
        fn keys() -> KeysStatus;
        /// Puts the secret or admin token in the members' files into force.
        ACCEPT_SECRET: Post "/v1/keys/accept", GROUP, timeout = Timeout::Membership;
        fn accept_secret();
        /// To any member: the tokens with a scope, without their digests.
        TOKENS: Get "/v1/tokens", GROUP;
        fn tokens() -> Vec<AdminToken>;
        /// Adds a token with a scope. Safe to retry.
        CREATE_TOKEN: Post "/v1/tokens", GROUP, output = Output::Json, timeout = Timeout::Membership;
        fn create_token(token: &AdminToken);
        /// Revokes a token. Returns whether one had this name.
        REVOKE_TOKEN: Post "/v1/tokens/revoke", GROUP, timeout = Timeout::Membership;
        fn revoke_token(name: &str) -> bool;

        /// To any member: which file a client gets for a name.
        EXPLAIN: Get "/v1/names", READ;
        fn explain_request(asked: &NameQuery) -> NamePreview;
        /// To any member: the recent requests of devices.
        DEVICES: Get "/v1/devices", READ, response_bytes_max = LIST_BYTES_MAX;
        fn devices(query: &DevicesQuery) -> Devices;

        /// One page of the trash.
        TRASH: Get "/v1/trash", READ;
        fn trash(query: &TrashQuery) -> Vec<TrashedFile>;
        /// Makes versions in the trash the current ones.
        UNDELETE: Post "/v1/trash/undelete", Token(&[Files]), request_bytes_max = SELECTION_BYTES_MAX;
        fn undelete(selection: &TrashSelection) -> Undeleted;
        /// Deletes versions in the trash for good.
        PURGE: Post "/v1/trash/purge", GROUP, request_bytes_max = SELECTION_BYTES_MAX;
        fn purge(selection: &TrashSelection);
        /// The names of the configured sources, whose files no command changes.
        SOURCES: Get "/v1/sources", READ;
        fn sources() -> Vec<String>;
        /// The IDs of the directories in which a source has seen the group's files.
        SOURCE_LOCATIONS: Get "/v1/sources/{name}/locations", READ;
        fn source_locations[name]() -> Vec<String>;
        /// Whether the leader has imported all files of a source.
        IS_SOURCE_IMPORTED: Get "/v1/sources/{name}/imported", READ;
        fn is_source_imported[name]() -> bool;
        /// Lets a source remove and replace the files that it has not seen.
        ACCEPT_SOURCE: Post "/v1/sources/{name}/accept", GROUP;
        fn accept_source[name]();
        /// Turns the files of a source that is not configured into manually added ones.
        KEEP_SOURCE: Post "/v1/sources/{name}/keep", GROUP;
        fn keep_source[name]();

        /// One page of the boot devices.
        BOOT_DEVICES: Get "/v1/boot/devices", READ, response_bytes_max = LIST_BYTES_MAX;
        fn boot_devices(query: &BootDevicesQuery) -> Vec<BootDevice>;
        /// The device with this name or identifier.
        BOOT_DEVICE: Get "/v1/boot/devices/{device}", READ;
        fn boot_device[device]() -> BootDevice;
        /// Creates, changes, assigns or removes devices. Makes all edits, or none.
        EDIT_BOOT_DEVICES: Post "/v1/boot/devices", Token(&[Files]), request_bytes_max = boot::REQUEST_BYTES_MAX;
        fn edit_boot_devices(edits: &EditsOnTerms) -> Vec<DeviceEdited>;
        /// Makes the group ignore a UUID or serial number that several boards have.
        IGNORE_BOOT_IDENTIFIER: Put "/v1/boot/ignored/{identifier}", Token(&[Files]);
        fn ignore_boot_identifier[identifier]();
        /// Whether the group ignores it.
        IS_BOOT_IDENTIFIER_IGNORED: Get "/v1/boot/ignored/{identifier}", READ;
        fn is_boot_identifier_ignored[identifier]() -> bool;
        /// All boot profiles.
        BOOT_PROFILES: Get "/v1/boot/profiles", READ, response_bytes_max = LIST_BYTES_MAX;
        fn boot_profiles() -> BootProfiles;
        /// The profile with this name.
        BOOT_PROFILE: Get "/v1/boot/profiles/{name}", READ;
        fn boot_profile[name]() -> Marked<BootProfile>;
        /// Creates or replaces a profile whose files are stored.
        PUT_BOOT_PROFILE: Put "/v1/boot/profiles/{name}", Token(&[Files]), request_bytes_max = boot::REQUEST_BYTES_MAX;
        fn put_boot_profile[name](profile: &Marked<BootProfile>) -> ProfileStored;
        /// Removes a profile that no device will boot, with its files.
        REMOVE_BOOT_PROFILE: Delete "/v1/boot/profiles/{name}", Token(&[Files]);
        fn remove_boot_profile[name]();
        /// Creates or changes the device of a Kubernetes resource, unless it was made by hand. Safe to retry.
        DECLARE_DEVICE: Put "/v1/boot/declared/devices/{name}", Token(&[Files]),
            request_bytes_max = boot::REQUEST_BYTES_MAX;
        fn declare_device[name](device: &OnTerms<DeclaredDevice>);
        /// Sends a declared device to its local disk, and keeps its history.
        RELEASE_DEVICE: Delete "/v1/boot/declared/devices/{name}", Token(&[Files]);
        fn release_device[name]();
        /// Starts or continues to store the profile of a Kubernetes resource, unless it was made by hand.
        DECLARE_PROFILE: Put "/v1/boot/declared/profiles/{name}", Token(&[Files]),
            request_bytes_max = boot::REQUEST_BYTES_MAX;
        fn declare_profile[name](profile: &Marked<DeclaredProfile>) -> ProfileProgress;
        /// Removes a declared profile that no device will boot.
        RELEASE_PROFILE: Delete "/v1/boot/declared/profiles/{name}", Token(&[Files]);
        fn release_profile[name]();

        /// To any member: the hub's users. Like all its listings, they are personal data.
        HUB_USERS: Get "/v1/adc/users", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_users() -> Vec<HubUser>;
        /// To any member: the current bans.
        HUB_BANS: Get "/v1/adc/bans", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_bans() -> Vec<HubBan>;
        /// To any member: the current mutes.
        HUB_MUTES: Get "/v1/adc/mutes", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_mutes() -> Vec<HubMute>;
        /// To any member: the login history.
        HUB_LOGINS: Get "/v1/adc/logins", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_logins() -> Vec<HubLogin>;
        /// To any member: the registered accounts.
        HUB_ACCOUNTS: Get "/v1/adc/accounts", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_accounts() -> Vec<HubAccount>;
        /// To any member: the audit log of operators' actions.
        HUB_AUDIT: Get "/v1/adc/audit", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_audit() -> Vec<HubAudit>;
        /// To any member: the bots.
        HUB_BOTS: Get "/v1/adc/bots", Token(&[Read, Bot]), response_bytes_max = LIST_BYTES_MAX;
        fn hub_bots() -> Vec<HubBot>;
        /// Waits for the hub's events.
        HUB_EVENTS: Get "/v1/adc/events", Token(&[Read, Bot]);
        fn hub_events(query: &EventsQuery) -> HubEvents;
        /// Runs a moderation command. Safe to retry: at worst the command has already taken effect.
        HUB_ORDER: Post "/v1/adc/orders", Token(&[Bot]);
        fn hub_order(order: &HubOrder) -> HubDone;
        /// What a moderation command would change.
        CHECK_HUB_ORDER: Post "/v1/adc/orders/check", Token(&[Bot]);
        fn check_hub_order(order: &HubOrder) -> Vec<Difference>;
        /// Sends a message of the bot whose token the request has.
        HUB_SAY: Post "/v1/adc/say", Token(&[Bot]);
        fn hub_say(message: &HubBotMessage) -> HubDone;
        /// Adds another hub's accounts and bans. Safe to retry.
        HUB_IMPORT: Post "/v1/adc/import", GROUP,
            request_bytes_max = IMPORT_BYTES_MAX, response_bytes_max = LIST_BYTES_MAX;
        fn hub_import(import: &HubImport) -> HubImportReport;
        /// Gives an account another nick.
        RENAME_HUB_ACCOUNT: Post "/v1/adc/accounts/rename", GROUP;
        fn rename_hub_account(rename: &HubRename) -> HubDone;
        /// Adds or replaces a bot. Safe to retry.
        PUT_HUB_BOT: Post "/v1/adc/bots", GROUP;
        fn put_hub_bot(bot: &HubBot) -> HubDone;
        /// Revokes the token of the bot with this nick, and removes the bot.
        REMOVE_HUB_BOT: Post "/v1/adc/bots/remove", GROUP;
        fn remove_hub_bot(nick: &str) -> HubDone;
    }

    // These stream a body, or have one that is not JSON. Their handlers and clients set the limits.
    raw {
        /// The status page.
        PAGE: Get "/", Public;
        /// Turns the ticket of a [`LOGIN_LINK`] into a cookie, and redirects to the status page.
        LOGIN: Get "/login/{ticket}", Public;
        /// The liveness probe.
        HEALTHZ: Get "/healthz", Public;
        /// The readiness probe.
        READYZ: Get "/readyz", Public;
        /// Prometheus metrics.
        METRICS: Get "/metrics", Public;
        /// See [`AdminClient::files`].
        FILES: Get "/v1/files", Token(&[Read, Files, Backup]);
        /// See [`AdminClient::put_files`].
        PUT_FILES: Post "/v1/files", Token(&[Files]);
        /// See [`AdminClient::get_file`].
        GET_FILE: Get "/v1/files/{*path}", READ;
        /// See [`AdminClient::put_file`].
        PUT_FILE: Put "/v1/files/{*path}", Token(&[Files]);
        /// See [`AdminClient::remove_file`].
        REMOVE_FILE: Delete "/v1/files/{*path}", Token(&[Files]);
        /// See [`AdminClient::content`].
        CONTENT: Get "/v1/content/{sha256}", Token(&[Read, Files, Backup]);
        /// See [`AdminClient::backup`].
        BACKUP: Get "/v1/backup", Token(&[Backup]);
        /// See [`AdminClient::upload_backup`].
        UPLOAD_BACKUP: Put "/v1/backup", GROUP;
        /// Passes a request to another member, which checks the scope. Without a token, it passes only a status.
        RELAY: Any "/v1/members/{address}/{*path}", TokenToChange(&[Read, Files, Backup, Bot]);
    }
}
