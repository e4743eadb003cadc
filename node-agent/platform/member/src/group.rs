//! Discovery of the groups on this machine, for commands such as `status`, `files` and `members`.
//!
//! `quorate-agent local` keeps `group.json` in its directory. A pointer file in the user's runtime directory names that
//! directory, so that the commands need no arguments. Both files are replaced atomically.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Read;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub use crate::config::machine::MACHINE_DIR;
use crate::config::machine::known_hosts;
use anyhow::{Context, ensure};
use base::atomic::Fsync;
use base::small_file;
use operator_api::ServiceKind;
use operator_api::config::POD_USER;
use rustix::fs::OFlags;
use rustix::process::{Pid, test_kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The content of `<dir>/group.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupDescription {
    /// Every member of every service that runs here, in the order in which they are shown.
    pub members: Vec<MemberAddress>,
    /// The file with the admin token. A relative path starts at the group's directory.
    pub token_file: PathBuf,
    /// The name of the member whose data directory this is; `None` for a local group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<String>,
    /// The user ID of the owner of `group.json`; `None` if this description was not read from a file.
    #[serde(skip)]
    pub writer: Option<u32>,
}

/// One member of a local group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberAddress {
    /// The service that the member runs.
    pub service: ServiceKind,
    /// The member's name, which is unique in the directory.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
    /// `host:port` where clients reach the leader of its group.
    pub client_address: String,
}

/// The content of a pointer file: the directory of a local group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Pointer {
    dir: PathBuf,
}

/// The name of the description inside the group's directory.
const DESCRIPTION_FILE: &str = "group.json";

/// Where the operator mounts the admin token.
const POD_TOKEN_FILE: &str = "/etc/quorate/token/token";
/// The only writable directory of a member's pod.
pub const POD_VOLUME: &str = "/var/lib/quorate";

/// Size limit for descriptions, pointer files and tokens. They have a few kilobytes at most.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl GroupDescription {
    /// Reads `<dir>/group.json`.
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(DESCRIPTION_FILE);
        ensure!(
            path.exists(),
            "{} is missing: no member or local group has run there; name a member's data directory, or start `quorate-agent local --dir {}`",
            path.display(),
            dir.display()
        );
        let (mut description, writer): (Self, _) = read_json(&path)?;
        description.writer = Some(writer);
        if description.token_file.is_relative() {
            description.token_file = dir.join(&description.token_file);
        }
        Ok(description)
    }

    /// Like [`Self::read`], with the members' last known IP addresses if one of their names does not resolve. Blocks.
    pub fn resolve(dir: &Path) -> anyhow::Result<Self> {
        let (mut description, known) = (Self::read(dir)?, known_hosts::read(dir));
        if known.keys().all(|peer| peer.to_socket_addrs().is_ok()) {
            return Ok(description);
        }
        let last_known = |address: &str| {
            let (host, port) = address.rsplit_once(':')?;
            let (_, peer) = known
                .iter()
                .find(|(peer, _)| peer.rsplit_once(':').is_some_and(|(name, _)| name == host))?;
            Some(SocketAddr::new(peer.ip(), port.parse().ok()?))
        };
        for member in &mut description.members {
            if let Some(address) = last_known(&member.admin_address) {
                member.admin_address = address.to_string();
            }
        }
        Ok(description)
    }

    /// Writes `<dir>/group.json`.
    pub fn write(&self, dir: &Path) -> anyhow::Result<()> {
        write_json(&dir.join(DESCRIPTION_FILE), self)
    }

    /// Reads the group's token from its file.
    ///
    /// The token file must have the same owner as `group.json`. An administrator may run a command on a `group.json`
    /// that a less privileged user wrote. Without the check, that user could name any secret file as the token, and
    /// have it sent to an address of their choice.
    pub fn token(&self) -> anyhow::Result<String> {
        let path = &self.token_file;
        let (bytes, owner) = read_owned(path)?;
        // A pod with a virtual IP runs commands as root, and its member as another user. The kubelet owns the token.
        let is_of_pod = self.writer == Some(POD_USER) && path == Path::new(POD_TOKEN_FILE);
        let reader = rustix::process::geteuid().as_raw();
        if let Some(writer) = self.writer.filter(|writer| *writer != reader && !is_of_pod) {
            ensure!(
                owner == writer,
                "{} is not owned by the user who runs the group: pass it with --token-file if it is the right token",
                path.display()
            );
        }
        Ok(base::parse_token(path, bytes)?)
    }
}

/// Returns `dir` if given, else the directory of the most recently started group.
pub fn resolve_dir(dir: Option<&Path>) -> anyhow::Result<PathBuf> {
    match dir {
        Some(dir) => Ok(dir.to_owned()),
        None => known().into_iter().next().with_context(|| match is_closed(Path::new(MACHINE_DIR)) {
            true => format!("this user may not read the members' data in {MACHINE_DIR}: use sudo, or --admin and --token-file"),
            false => "no group was found on this machine: start a member or `quorate-agent local`, or name the data directory with --dir DIR".to_owned(),
        }),
    }
}

fn is_closed(machine: &Path) -> bool {
    let mut lookups =
        ServiceKind::known().map(|service| fs::metadata(machine.join(service.name()).join(DESCRIPTION_FILE)));
    lookups.any(|found| found.is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied))
}

/// Returns `dir` if given, else the directory of the newest local group, else those of all members on this machine.
pub fn selected_dirs(dir: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    let first = resolve_dir(dir)?;
    Ok(if dir.is_none() && first.starts_with(MACHINE_DIR) {
        machine_dirs()
    } else {
        vec![first]
    })
}

/// Finds the group that runs `service`, and its directory. Without `dir`, it searches all groups on this machine,
/// running ones first.
pub fn find(dir: Option<&Path>, service: ServiceKind) -> anyhow::Result<(PathBuf, GroupDescription)> {
    let first = resolve_dir(dir)?;
    let dirs = if dir.is_some() {
        vec![first.clone()]
    } else {
        known()
    };
    find_among(dirs, service)?.with_context(|| {
        format!(
            "the local group in {} runs no {service} service; name the directory of one that does with --dir DIR",
            first.display()
        )
    })
}

/// Fails if [`find`] would choose a local group although this machine has a member of `service`.
pub fn expect_no_local_rival(service: ServiceKind) -> anyhow::Result<()> {
    expect_no_rival_in(&pointer_dir(), Path::new(MACHINE_DIR), service)
}

fn expect_no_rival_in(pointers: &Path, machine: &Path, service: ServiceKind) -> anyhow::Result<()> {
    let has_service = |dir: &PathBuf| {
        GroupDescription::read(dir).is_ok_and(|group| group.members.iter().any(|own| own.service == service))
    };
    let dirs = Vec::from_iter(known_in(pointers, machine).into_iter().filter(has_service));
    match dirs.first().zip(dirs.iter().find(|dir| dir.starts_with(machine))) {
        Some((local, member)) if local != member => anyhow::bail!(
            "a local {service} group runs beside this machine's member: add --dir {} or --dir {}",
            member.display(),
            local.display()
        ),
        _ => Ok(()),
    }
}

fn find_among(
    dirs: Vec<PathBuf>,
    service: ServiceKind,
) -> anyhow::Result<Option<(PathBuf, GroupDescription)>> {
    let is_only = dirs.len() == 1;
    for dir in dirs {
        match GroupDescription::resolve(&dir) {
            Ok(group) if group.members.iter().any(|member| member.service == service) => {
                return Ok(Some((dir, group)));
            }
            Err(error) if is_only => return Err(error),
            // Another group may have the service.
            _ => {}
        }
    }
    Ok(None)
}

/// All group directories on this machine: running local groups, then members under [`MACHINE_DIR`], then killed local
/// groups.
fn known() -> Vec<PathBuf> {
    known_in(&pointer_dir(), Path::new(MACHINE_DIR))
}

/// The keys of the backups of all groups on this machine whose admin token the user may read.
pub fn backup_keys() -> Vec<String> {
    let groups = known()
        .into_iter()
        .filter_map(|dir| GroupDescription::resolve(&dir).ok());
    let tokens = groups.flat_map(|mut group| {
        let present = group.token();
        group.token_file.set_file_name(keys::secret::FORMER_TOKEN_FILE);
        [present, group.token()]
    });
    tokens
        .flatten()
        .map(|token| keys::backup_key_of(&token))
        .collect()
}

/// The directories of this machine's members, one for each service.
pub fn machine_dirs() -> Vec<PathBuf> {
    let dirs = known().into_iter();
    dirs.filter(|dir| dir.starts_with(MACHINE_DIR)).collect()
}

fn known_in(pointers: &Path, machine: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(machine).into_iter().flatten().flatten();
    let mut members: Vec<_> = entries.map(|entry| entry.path()).collect();
    members.sort();
    let (running, killed): (Vec<_>, Vec<_>) = announced(pointers)
        .into_iter()
        .partition(|(is_running, _)| *is_running);
    let dir_of = |(_, dir)| dir;
    let dirs = running.into_iter().map(dir_of).chain(members);
    // The directory of a group that was killed may be gone, while its pointer file is still there.
    dirs.chain(killed.into_iter().map(dir_of))
        .filter(|dir| dir.join(DESCRIPTION_FILE).exists())
        .collect()
}

/// Writes a pointer file that names `dir`, so that the user's other commands find the local group of this process.
pub fn announce(dir: &Path) -> anyhow::Result<()> {
    announce_in(&pointer_dir(), dir)
}

/// Removes the pointer file that [`announce`] wrote.
#[expect(clippy::disallowed_methods, reason = "a pointer file holds no data")]
pub fn remove_pointer() {
    // A pointer file that stays behind does no harm: commands that follow it end with a clear error.
    fs::remove_file(pointer(&pointer_dir(), std::process::id())).ok();
}

/// `${XDG_RUNTIME_DIR}`, or the system's temporary directory.
fn pointer_dir() -> PathBuf {
    // The login session decides where runtime files belong, so this is not in our configuration. An empty or relative
    // value is ignored (XDG Base Directory Specification, "Environment variables").
    std::env::var_os("XDG_RUNTIME_DIR")
        .filter(|value: &OsString| Path::new(value).is_absolute() && Path::new(value).is_dir())
        .map_or_else(std::env::temp_dir, PathBuf::from)
}

/// The path of the pointer file of the `local` process with this ID.
fn pointer(base: &Path, process: u32) -> PathBuf {
    let user = rustix::process::getuid().as_raw();
    base.join(format!("quorate-local-{user}-{process}.json"))
}

/// The process id in the name of a pointer file.
fn process_of(name: &OsStr) -> Option<u32> {
    let user = rustix::process::getuid().as_raw();
    let rest = name.to_str()?.strip_prefix(&format!("quorate-local-{user}-"))?;
    rest.strip_suffix(".json")?.parse().ok()
}

fn is_alive(process: u32) -> bool {
    let pid = i32::try_from(process).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Lists the group directories that pointer files name, each with `true` if its `local` process still runs. Running
/// groups come first, then newer ones.
fn announced(base: &Path) -> Vec<(bool, PathBuf)> {
    let entries = fs::read_dir(base).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries
        .filter_map(|entry| {
            let process = process_of(&entry.file_name())?;
            let metadata = entry.metadata().ok()?;
            // The temporary directory is world-writable. Another user's pointer file could make us send our token to
            // that user.
            let is_ours = metadata.is_file()
                && metadata.uid() == rustix::process::getuid().as_raw()
                && metadata.mode() & 0o022 == 0;
            let (pointer, _): (Pointer, _) = is_ours.then(|| read_json(&entry.path()).ok()).flatten()?;
            Some((is_alive(process), metadata.modified().ok()?, pointer.dir))
        })
        .collect();
    found.sort_by(|one, other| other.cmp(one));
    found
        .into_iter()
        .map(|(is_running, _, dir)| (is_running, dir))
        .collect()
}

#[expect(clippy::disallowed_methods, reason = "a pointer file holds no data")]
fn announce_in(base: &Path, dir: &Path) -> anyhow::Result<()> {
    // Clean up stale pointer files: a `local` process that was killed could not remove its own.
    for entry in fs::read_dir(base).into_iter().flatten().flatten() {
        if process_of(&entry.file_name()).is_some_and(|process| !is_alive(process)) {
            fs::remove_file(entry.path()).ok();
        }
    }
    let dir = std::path::absolute(dir).with_context(|| format!("finding the directory {}", dir.display()))?;
    write_json(&pointer(base, std::process::id()), &Pointer { dir })
}

fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<(T, u32)> {
    let (bytes, owner) = read_owned(path)?;
    let value = serde_json::from_slice(&bytes).with_context(|| format!("reading {}", path.display()))?;
    Ok((value, owner))
}

/// Reads a file that another user may control. Returns its content and its owner's user ID.
fn read_owned(path: &Path) -> anyhow::Result<(Vec<u8>, u32)> {
    let reading = || format!("reading {}", path.display());
    // Without this flag, opening a named pipe would block.
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let mut options = fs::OpenOptions::new();
    let file = options.read(true).custom_flags(flags).open(path);
    let file = file.with_context(reading)?;
    let metadata = file.metadata().with_context(reading)?;
    ensure!(
        metadata.is_file() && metadata.len() <= FILE_BYTES_MAX,
        "{} is not a regular file, or too large ({} bytes) to have been written by quorate-agent",
        path.display(),
        metadata.len()
    );
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .with_context(reading)?;
    Ok((bytes, metadata.uid()))
}

fn write_json<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let writing = || format!("writing {}", path.display());
    let mut bytes = serde_json::to_vec_pretty(value).with_context(writing)?;
    bytes.push(b'\n');
    small_file::replace(path, &bytes, Fsync::No).with_context(writing)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn description() -> GroupDescription {
        GroupDescription {
            members: vec![MemberAddress {
                service: ServiceKind::Tftp,
                name: "tftp-0".to_owned(),
                admin_address: "127.0.0.1:9401".to_owned(),
                client_address: "127.0.0.1:6969".to_owned(),
            }],
            token_file: PathBuf::from("token"),
            own: None,
            writer: None,
        }
    }

    #[test]
    fn description_is_read_back_with_the_token_file_in_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        description().write(dir.path()).unwrap();
        let read = GroupDescription::read(dir.path()).unwrap();
        assert_eq!(read.members, description().members);
        assert_eq!(read.token_file, dir.path().join("token"));
        fs::write(dir.path().join("token"), "  abc\n").unwrap();
        assert_eq!(read.token().unwrap(), "abc");
    }

    #[test]
    fn description_of_another_user_leads_only_to_that_users_files() {
        let dir = tempfile::tempdir().unwrap();
        description().write(dir.path()).unwrap();
        fs::write(dir.path().join("token"), "abc").unwrap();
        let mut read = GroupDescription::read(dir.path()).unwrap();
        assert_eq!(read.token().unwrap(), "abc");
        read.writer = read.writer.map(|own| own + 1);
        let error = read.token().unwrap_err().to_string();
        assert!(error.contains("--token-file"), "{error}");
    }

    #[test]
    fn directory_without_a_group_says_how_to_start_one() {
        let dir = tempfile::tempdir().unwrap();
        let error = GroupDescription::read(dir.path()).unwrap_err();
        assert!(error.to_string().contains("quorate-agent local --dir"), "{error}");
    }

    fn describe(dir: &Path, service: ServiceKind) {
        let mut group = description();
        group.members[0].service = service;
        group.write(dir).unwrap();
    }

    #[test]
    fn running_group_that_has_the_service_is_found() {
        let base = tempfile::tempdir().unwrap();
        let (tftp, kv) = (base.path().join("tftp"), base.path().join("kv"));
        for (dir, service, process) in [
            (&tftp, ServiceKind::Tftp, std::process::id()),
            // A `local` that does not run: Linux gives no process such a high id (`PID_MAX_LIMIT`).
            (&kv, ServiceKind::Kv, 1 << 30),
        ] {
            fs::create_dir(dir).unwrap();
            describe(dir, service);
            write_json(&pointer(base.path(), process), &Pointer { dir: dir.clone() }).unwrap();
        }
        let found = |service| {
            find_among(known_in(base.path(), Path::new("/gone")), service)
                .unwrap()
                .map(|(dir, _)| dir)
        };
        assert_eq!(found(ServiceKind::Tftp), Some(tftp));
        assert_eq!(found(ServiceKind::Kv), Some(kv));
        assert_eq!(found(ServiceKind::Adc), None);
    }

    #[test]
    fn killed_groups_do_not_stand_before_members_that_run_here() {
        let base = tempfile::tempdir().unwrap();
        let (killed, machine) = (base.path().join("killed"), base.path().join("machine"));
        let member = machine.join("tftp");
        for dir in [&killed, &member] {
            fs::create_dir_all(dir).unwrap();
            describe(dir, ServiceKind::Tftp);
        }
        // Linux gives no process such high ids (`PID_MAX_LIMIT`).
        for (process, dir) in [(1 << 30, killed.clone()), (1 << 29, "/gone".into())] {
            write_json(&pointer(base.path(), process), &Pointer { dir }).unwrap();
        }
        assert_eq!(known_in(base.path(), &machine), [member, killed]);
    }

    #[test]
    fn running_local_group_beside_a_member_of_its_service_is_ambiguous() {
        let base = tempfile::tempdir().unwrap();
        let (drill, machine) = (base.path().join("drill"), base.path().join("machine"));
        let check = || expect_no_rival_in(base.path(), &machine, ServiceKind::Kv);
        for dir in [&drill, &machine.join("kv")] {
            fs::create_dir_all(dir).unwrap();
            describe(dir, ServiceKind::Kv);
        }
        check().unwrap();
        announce_in(base.path(), &drill).unwrap();
        assert!(check().unwrap_err().to_string().contains("machine/kv or --dir"));
        describe(&drill, ServiceKind::Tftp);
        check().unwrap();
    }

    #[test]
    fn announcement_of_a_dead_process_goes_with_the_next_one() {
        let base = tempfile::tempdir().unwrap();
        // Linux gives no process such a high id (`PID_MAX_LIMIT`).
        let dead = pointer(base.path(), 1 << 30);
        write_json(&dead, &Pointer { dir: "/gone".into() }).unwrap();
        assert_eq!(announced(base.path()), [(false, "/gone".into())]);
        announce_in(base.path(), base.path()).unwrap();
        assert!(!dead.exists());
        assert_eq!(announced(base.path()), [(true, base.path().to_owned())]);
    }

    #[test]
    fn pointer_that_others_may_write_is_not_followed() {
        let base = tempfile::tempdir().unwrap();
        announce_in(base.path(), base.path()).unwrap();
        let pointer = pointer(base.path(), std::process::id());
        fs::set_permissions(&pointer, fs::Permissions::from_mode(0o666)).unwrap();
        assert!(announced(base.path()).is_empty());
    }
}
