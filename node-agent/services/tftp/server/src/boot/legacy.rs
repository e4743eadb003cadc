//! Converts what earlier releases stored: an inventory without safeguards, and profiles and assignments as scripts.
//!
//! A script that differs from the generated ones in any byte is an administrator's own, and stays.

use std::convert::Infallible;
use std::time::Duration;

use base::error_chain;
use replication::{Leadership, Replica};
use tftp_core::inventory::{Change, Device, Loader, Meaning, Migrated, Profile, ProfileName, Start, Target};
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;
use tokio::time::sleep;
use tracing::{debug, info};

use crate::boot::script::kernel_loads;
use crate::boot::{DEVICES, PROFILES, ROOT};
use crate::files::{Files, GetError};

/// Size limit of a generated script in bytes.
const SCRIPT_BYTES_MAX: u64 = 8 << 10;
/// Maximum number of scripts in one log entry.
const SCRIPTS_PER_ENTRY_MAX: usize = 1000;
/// The delay before a conversion that has failed is retried.
const RETRY_AFTER: Duration = Duration::from_millis(250);

const START: &str = "#!ipxe
set quorate-device ${netX/mac:hexraw}_${uuid}_${serial:hexraw}
set quorate-tries:int8 0
:again
imgfree
clear quorate-once
chain --timeout 5000 ${proxydhcp/210:string}select/${quorate-device} && exit 1 ||
inc quorate-tries
iseq ${quorate-tries} 30 && exit 1 ||
sleep 1
goto again
";

const CONFIRM: &str = "isset ${quorate-once} || goto run
set quorate-reports:int8 0
:report
imgfetch --timeout 5000 --name receipt ../../booted/${quorate-once} && goto reported ||
inc quorate-reports
iseq ${quorate-reports} 30 && exit 1 ||
sleep 1
goto report
:reported
imgfree receipt
:run
";

/// The script that sends a device to its local disk.
const LOCAL: &str = "#!ipxe\n# The firmware boots the local disk.\n";
const RASPBERRY_PI: &str = "#!ipxe\n# The firmware of a Raspberry Pi loads its own files.\n";

/// The paths and contents of the scripts that are the same in every group.
const CONSTANTS: [(&str, &str); 2] = [(crate::boot::START, START), (crate::boot::LOCAL, LOCAL)];

/// Converts the group's data once, when this member first leads after its start. A restored group starts too. An edge cache
/// must not run it.
pub async fn convert(files: Files, replica: Replica<TftpState>) -> Infallible {
    let mut leadership = replica.leadership();
    let leads = |role: &Leadership| matches!(role, Leadership::Leader { .. });
    while leadership.wait_for(leads).await.is_ok() {
        let Err(error) = migrate(&files).await else {
            break;
        };
        debug!(
            error = error_chain(&*error),
            "could not migrate boot scripts; retrying"
        );
        sleep(RETRY_AFTER).await;
    }
    std::future::pending().await
}

/// The files that may be generated scripts. A source would put its own back.
fn candidates(state: &TftpState) -> Vec<FilePath> {
    let scripts = state.files_with(ROOT).filter(|(path, file)| {
        (1..=SCRIPT_BYTES_MAX).contains(&file.size)
            && (path.as_str().starts_with(DEVICES) || path.as_str().ends_with(".ipxe"))
            && state.origin(path).is_none()
    });
    scripts.map(|(path, _)| path.clone()).collect()
}

async fn migrate(files: &Files) -> anyhow::Result<()> {
    files.adopt_safeguards().await?;
    let mut scripts = Vec::new();
    for path in files.local(candidates) {
        let file = match files.open(&path).await {
            Err(GetError::NotFound(_)) => continue,
            file => file?,
        };
        let bytes = file.piece(0..file.version.size.max(1)).await?;
        scripts.extend(
            meaning(path.as_str(), &String::from_utf8_lossy(&bytes)).map(|meaning| Migrated {
                path: path.as_str().to_owned(),
                version: file.version.version,
                meaning,
            }),
        );
    }
    for part in scripts.chunks(SCRIPTS_PER_ENTRY_MAX) {
        files.change_boot(Change::Migrate(part.to_vec())).await?;
        info!(
            scripts = part.len(),
            "migrated boot scripts to device and profile records"
        );
    }
    Ok(())
}

/// The device whose script has this path.
fn device_at(path: &str) -> Option<Device> {
    Device::from_file_name(path.strip_prefix(DEVICES)?).filter(|device| device.script_path() == path)
}

/// What the file says, if an earlier release has generated it.
pub(crate) fn meaning(path: &str, script: &str) -> Option<Meaning> {
    if let Some(device) = device_at(path) {
        return target(&device, script).map(|target| Meaning::Assignment(device, target));
    }
    if let Some(name) = path.strip_prefix(PROFILES) {
        let name: ProfileName = name.strip_suffix("/boot.ipxe")?.parse().ok()?;
        let digest = name.to_string().strip_prefix("boot-").map(hex::decode);
        let profile = Profile {
            loader: Loader::Ipxe,
            start: start(script)?,
            files: std::collections::BTreeMap::new(),
            is_unnamed: matches!(digest, Some(Ok(digest)) if digest.len() == 4),
        };
        return Some(Meaning::Profile(name, profile));
    }
    CONSTANTS.contains(&(path, script)).then_some(Meaning::Constant)
}

fn target(device: &Device, script: &str) -> Option<Target> {
    let profile = |after: &str| {
        let name = script
            .strip_prefix(after)?
            .strip_prefix("chain --timeout 5000 ../profiles/")?;
        name.strip_suffix("/boot.ipxe\n")?.parse().ok()
    };
    let once = format!("#!ipxe\nset quorate-once {}\n", device.file_name());
    match script {
        LOCAL => Some(Target::Local),
        RASPBERRY_PI => Some(Target::RaspberryPi),
        _ => profile("#!ipxe\n").map(Target::Always).or_else(|| {
            profile(&once)
                .filter(|_| *device != Device::Default)
                .map(Target::Once)
        }),
    }
}

fn start(script: &str) -> Option<Start> {
    let (loads, end) = script.split_once(CONFIRM)?;
    let is_file_name =
        |name: &&str| !name.is_empty() && name.chars().all(tftp_core::inventory::is_name_character);
    if end == "imgexec profile\n" {
        let name = loads.strip_prefix("#!ipxe\nimgload --timeout 5000 --name profile ")?;
        return Some(Start::Script(
            name.strip_suffix('\n').filter(is_file_name)?.to_owned(),
        ));
    }
    let mut lines = loads.lines().skip(1);
    let mut words = lines.next()?.split(' ').skip(3);
    let initrds = lines.map(|line| Some(line.rsplit(' ').next().filter(is_file_name)?.to_owned()));
    let initrds: Vec<_> = initrds.collect::<Option<_>>()?;
    let kernel = words.next().filter(is_file_name)?.to_owned();
    let cmdline = Vec::from_iter(words.skip(initrds.len())).join(" ");
    let is_generated = end == "boot\n" && kernel_loads(&kernel, &initrds, &cmdline.parse().ok()?) == loads;
    is_generated.then_some(Start::Kernel {
        kernel,
        initrds,
        cmdline,
        cmdline_template: None,
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn generated_scripts_become_records_and_edited_ones_stay() {
        let (mac, profile) = (
            format!("{DEVICES}mac-525400123456"),
            format!("{PROFILES}boot-0a1b2c3d/boot.ipxe"),
        );
        let chain = "chain --timeout 5000 ../profiles/debian/boot.ipxe\n";
        let kernel =
            "kernel --timeout 5000 k initrd=initrd0 initrd=x quiet\ninitrd --timeout 5000 --name initrd0 i";
        let scripts = [
            (mac.as_str(), LOCAL.to_owned()),
            (&mac, RASPBERRY_PI.to_owned()),
            (&mac, format!("#!ipxe\n{chain}")),
            (
                &mac,
                format!("#!ipxe\nset quorate-once mac-525400123456\n{chain}"),
            ),
            (&profile, format!("#!ipxe\n{kernel}\n{CONFIRM}boot\n")),
            (
                &profile,
                format!("#!ipxe\nimgload --timeout 5000 --name profile s\n{CONFIRM}imgexec profile\n"),
            ),
            (crate::boot::START, START.to_owned()),
        ];
        let mut meanings = String::new();
        for (path, script) in scripts {
            meanings += &format!("{:?}\n", meaning(path, &script).unwrap());
            assert_eq!(meaning(path, &script.replacen('\n', "\n# edited\n", 1)), None);
        }
        expect![[r#"
            Assignment(Mac(Mac([82, 84, 0, 18, 52, 86])), Local)
            Assignment(Mac(Mac([82, 84, 0, 18, 52, 86])), RaspberryPi)
            Assignment(Mac(Mac([82, 84, 0, 18, 52, 86])), Always(ProfileName("debian")))
            Assignment(Mac(Mac([82, 84, 0, 18, 52, 86])), Once(ProfileName("debian")))
            Profile(ProfileName("boot-0a1b2c3d"), Profile { loader: Ipxe, start: Kernel { kernel: "k", initrds: ["i"], cmdline: "initrd=x quiet", cmdline_template: None }, files: {}, is_unnamed: true })
            Profile(ProfileName("boot-0a1b2c3d"), Profile { loader: Ipxe, start: Script("s"), files: {}, is_unnamed: true })
            Constant
        "#]].assert_eq(&meanings);
    }
}
