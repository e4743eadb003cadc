//! Stores something of every kind with the agent that `QUORATE_AGENT` names, and keeps it for the test
//! `stored_data`: `cargo run -p e2e --bin stored -- COMMIT`. Needs root.

use std::path::Path;

use anyhow::Context;
use clap::Parser;
use e2e::Group;
use e2e::machines::Machines;
use e2e::namespace::{run, run_isolated};
use e2e::stored::{
    ARCHIVE_KEY, archive, leave_large_download, pack, pack_machine, prepare, queue_offline_write, store_adc,
    store_kv, store_kv_owned, store_machine, store_tftp,
};
use operator_api::config::ServiceKind;

#[derive(Parser)]
#[command(about = "Keeps what a release stores, for later ones to open")]
struct Arguments {
    /// The commit that the agent was built from.
    commit: String,
}

fn main() -> anyhow::Result<()> {
    let commit = Arguments::parse().commit;
    run_isolated(&[commit.clone().into()], || {
        store_local_groups(&commit)?;
        store_machines(&commit)
    })
}

fn store_machines(commit: &str) -> anyhow::Result<()> {
    // The agent would store the system's boot loaders, which have megabytes. The mounts end with this program.
    for loaders in ["/usr/lib/ipxe", "/usr/lib/grub"] {
        if Path::new(loaders).exists() {
            run("mount", &["-t", "tmpfs", "none", loaders])?;
        }
    }
    let place = tempfile::tempdir()?;
    let mut machines = Machines::connect(1, place.path())?;
    for service in ServiceKind::ALL {
        machines = machines.running(service);
        machines.reset()?;
        store_machine(&mut machines, service)?;
        pack_machine(&machines.disk(1), &archive(commit, &format!("{service}-machine")))?;
    }
    Ok(())
}

fn store_local_groups(commit: &str) -> anyhow::Result<()> {
    let place = archive(commit, "backups");
    std::fs::create_dir_all(place.parent().context("its directory")?)?;
    let backups = tempfile::tempdir()?;
    let stores: [(ServiceKind, Store); 3] = [
        (ServiceKind::Tftp, |group, backups| {
            store_tftp(group)?;
            back_up(group, ServiceKind::Tftp, backups)?;
            // After the backup, because an encrypted one does not compress.
            leave_large_download(group)
        }),
        (ServiceKind::Kv, store_kv_and_queue_a_write),
        (ServiceKind::Adc, |group, backups| {
            store_adc(group)?;
            back_up(group, ServiceKind::Adc, backups)
        }),
    ];
    for (service, store) in stores {
        let mut group = prepare(service)?;
        group.launch()?;
        store(&mut group, backups.path())?;
        group.kill_supervisor()?;
        pack(&group.dir(), &archive(commit, &service.to_string()))?;
    }
    pack(backups.path(), &place)
}

/// Stores something of every kind in a running group, and puts a backup of it into the directory.
type Store = fn(&mut Group, &Path) -> anyhow::Result<()>;

fn store_kv_and_queue_a_write(group: &mut Group, backups: &Path) -> anyhow::Result<()> {
    store_kv_owned(group)?;
    store_kv(group)?;
    back_up(group, ServiceKind::Kv, backups)?;
    queue_offline_write(group)
}

/// Writes the encrypted archive `SERVICE.archive` and, where one file can hold the state, the backup `SERVICE`.
fn back_up(group: &Group, service: ServiceKind, to: &Path) -> anyhow::Result<()> {
    let (name, to) = (
        service.to_string(),
        to.to_str().context("a path that is not UTF-8")?,
    );
    let backup = ["backup", "--service", &name];
    if service != ServiceKind::Tftp {
        group.succeed(&[&backup[..], &[&format!("{to}/{name}")]].concat())?;
    }
    let key = group.scratch().join("key");
    std::fs::write(&key, ARCHIVE_KEY).context("writing the key")?;
    let key = key.to_str().context("a path that is not UTF-8")?;
    let archive = ["--archive", &format!("{to}/{name}.archive"), "--archive-key", key];
    group.succeed(&[&backup[..], &archive].concat())?;
    Ok(())
}
