//! Every release can read all the data that an earlier release stored.

use anyhow::Context as _;
use e2e::stored::{
    ARCHIVE_KEY, RELEASES, archive, check_adc, check_etcd, check_kv, check_machine, check_protections,
    check_restored_kv, check_tftp, has_etcd_and_archives, origins, prepare, releases_with_machines,
    releases_with_protections, unpack,
};
use e2e::{Group, GroupOptions, Setup};
use operator_api::config::ServiceKind;

/// Checks for everything that a release stored. A restored store lacks only the queued offline writes.
fn check(group: &Group, service: ServiceKind, release: &str, is_restored: bool) -> anyhow::Result<()> {
    match service {
        ServiceKind::Tftp => check_tftp(group),
        ServiceKind::Adc => {
            check_adc(group)?;
            if release == "74e3b7c" {
                // The certificate that the hub of this release made itself.
                let keyprint = "SHA256/CAVRXK3L5NGH26QQ777352HXORHZM6MYMWOWNFIB6JV7JIPHEX6A";
                let status = group.succeed(&["status"])?;
                anyhow::ensure!(status.contains(keyprint), "{status}");
            }
            Ok(())
        }
        ServiceKind::Kv => {
            if is_restored {
                check_restored_kv(group)
            } else {
                check_kv(group)
            }?;
            if has_etcd_and_archives(release) {
                check_etcd(group)?;
            }
            Ok(())
        }
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    }
}

/// Starts the current agent on each release's data and checks it. Then restarts it, and checks the data as the current
/// agent left it.
fn opens(service: ServiceKind) -> anyhow::Result<()> {
    for release in RELEASES {
        let mut group = prepare(service)?;
        unpack(&archive(release, &service.to_string()), &group.dir())?;
        group.launch()?;
        check(&group, service, release, false).with_context(|| format!("{service} of {release}"))?;
        group.stop()?;
        group.launch()?;
        check(&group, service, release, false)
            .with_context(|| format!("{service} of {release}, started again"))?;
    }
    Ok(())
}

#[test]
fn files_of_every_release_are_served() -> anyhow::Result<()> {
    opens(ServiceKind::Tftp)
}

#[test]
fn keys_of_every_release_are_there() -> anyhow::Result<()> {
    opens(ServiceKind::Kv)
}

#[test]
fn a_sealed_hub_of_every_release_knows_its_users() -> anyhow::Result<()> {
    opens(ServiceKind::Adc)
}

#[test]
fn backups_of_every_release_are_restored() -> anyhow::Result<()> {
    for release in RELEASES {
        let backups = tempfile::tempdir()?;
        unpack(&archive(release, "backups"), backups.path())?;
        for service in [ServiceKind::Kv, ServiceKind::Adc] {
            let group = Group::start_with(GroupOptions {
                service,
                restore: Some(backups.path().join(service.to_string())),
                ..GroupOptions::default()
            })?;
            check(&group, service, release, true)
                .with_context(|| format!("{service} backup of {release}"))?;
        }
    }
    Ok(())
}

#[test]
fn encrypted_archives_of_every_release_are_restored() -> anyhow::Result<()> {
    for release in RELEASES
        .into_iter()
        .filter(|release| has_etcd_and_archives(release))
    {
        let backups = tempfile::tempdir()?;
        unpack(&archive(release, "backups"), backups.path())?;
        let key = backups.path().join("key");
        std::fs::write(&key, ARCHIVE_KEY)?;
        for service in ServiceKind::ALL {
            let group = Group::start_with(GroupOptions {
                service,
                restore_encrypted: Some((backups.path().join(format!("{service}.archive")), key.clone())),
                ..GroupOptions::default()
            })?;
            check(&group, service, release, true)
                .with_context(|| format!("{service} archive of {release}"))?;
        }
    }
    Ok(())
}

/// Checks a group on a machine, from each of a release's data directories and backups.
fn opens_on_a_machine(service: ServiceKind) -> anyhow::Result<()> {
    Setup::of(service).members(1).on_idle_machines(|machines| {
        for release in releases_with_machines() {
            for origin in origins(release, service) {
                machines.reset()?;
                unpack(
                    &archive(release, &format!("{service}-machine")),
                    &machines.disk(1),
                )?;
                check_machine(machines, service, origin)
                    .with_context(|| format!("{origin:?} of {release}"))?;
            }
        }
        Ok(())
    })
}

#[test]
fn boot_profiles_and_configuration_are_kept() -> anyhow::Result<()> {
    opens_on_a_machine(ServiceKind::Tftp)
}

#[test]
fn etcd_users_and_configuration_are_kept() -> anyhow::Result<()> {
    opens_on_a_machine(ServiceKind::Kv)
}

#[test]
fn required_client_ca_is_kept() -> anyhow::Result<()> {
    Setup::kv().members(1).on_idle_machines(|machines| {
        for release in releases_with_protections() {
            machines.reset()?;
            unpack(&archive(release, "kv-machine"), &machines.disk(1))?;
            check_protections(machines).context(*release)?;
        }
        Ok(())
    })
}

#[test]
fn hub_certificate_and_configuration_are_kept() -> anyhow::Result<()> {
    opens_on_a_machine(ServiceKind::Adc)
}
