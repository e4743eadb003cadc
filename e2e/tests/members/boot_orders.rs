//! An installation is a numbered order, and the commands for devices and profiles can be checked and repeated.

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::ipxe::Ticket;
use e2e::{Site, curl};

use super::boot_records::{may_start, server, ticket, with_devices};

const WEB2: &str = "525400000003__";

#[test]
fn installer_reports_through_an_edge_cache_and_only_a_higher_number_installs_again() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let urls = machines.write_file(1, "urls.j2", "{{ done_url }} {{ failed_url }}")?;
        machines.cli(&format!(
            "boot /var/lib/quorate/linux --profile reporting --attach {urls}"
        ))?;
        for (number, which, code, end) in [
            (2, 1, 1, "has reported a failure"),
            (3, 0, 0, "web2 is installed"),
        ] {
            let order = format!("profiles assign reporting web2 --once --installation {number}");
            machines.cli(&order)?;
            let boot = ticket(&server(1), WEB2)?;
            ensure!(may_start(&boot, &server(1))?);
            machines.cli_says(
                &format!("{order} --wait-for-end 1s"),
                1,
                "has not reported its end",
            )?;
            let url = eventually("the edge cache renders the URLs", DEADLINE, || {
                let (status, urls) = boot.fetch(&server(2), "reporting", "urls")?;
                ensure!(status == 200, "{urls}");
                urls.split(' ').nth(which).map(str::to_owned).context("a URL")
            })?;
            curl(&url).text()?;
            machines.cli_says(&format!("{order} --wait-for-end 1m"), code, end)?;
            ensure!(Ticket::select(&server(1), WEB2)?.is_none());
        }
        machines.cli_says("devices web2", 0, "select/")?;
        machines.cli_says(
            "profiles assign debian web2 --once --installation 3",
            1,
            "add --again",
        )?;
        machines.cli("backup --archive /var/lib/quorate/archive")?;
        machines.start_restored(1, &["--archive", "/var/lib/quorate/archive"])?;
        machines.await_cli("devices ls", 0, "installed")?;
        machines
            .cli_says(
                "profiles assign debian web2 --once --again --check",
                3,
                "installation: `3` -> `4`",
            )
            .map(drop)
    })
}

#[test]
fn check_names_each_field_and_a_repeated_command_commits_nothing() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let sheet = machines.write_file(1, "new.csv", "name,root password\nweb2,third\n")?;
        let boot = "boot /var/lib/quorate/linux --profile live --attach /var/lib/quorate/ks.cfg.j2 \
                    --attach /var/lib/quorate/root.inc --cmdline";
        for (line, field) in [
            (
                format!("devices import {sheet}"),
                "variables.root_password: `second` -> `third`",
            ),
            (
                format!("{boot} a={{{{name}}}} --device web1"),
                "profile live: kernel: none",
            ),
            (format!("{boot} b"), "cmdline: `a={{name}}` -> `b`"),
            (
                "devices set web1 disk=sda".to_owned(),
                "variables.disk: none -> `sda`",
            ),
            (
                "profiles assign local web2".to_owned(),
                "boots: `debian (once)` -> `local`",
            ),
            (
                "profiles assign debian web2 --once --installation 2".to_owned(),
                "installation: `1` -> `2`",
            ),
            ("profiles unassign web1".to_owned(), "boots: `live` -> none"),
            ("profiles rm live".to_owned(), "name: `live` -> none"),
            ("devices rm web1".to_owned(), "name: `web1` -> none"),
        ] {
            let state = || anyhow::Ok([machines.cli("devices ls --json")?, machines.cli("files ls")?]);
            let before = state()?;
            machines.cli_says(&format!("{line} --check"), 3, field)?;
            ensure!(state()? == before, "a check of `{line}` has changed something");
            machines.cli_says(&format!("{line} --json"), 0, r#""changed":true"#)?;
            let after = state()?;
            machines.cli_says(&format!("{line} --json"), 0, r#""changed":false"#)?;
            machines.cli(&format!("{line} --check"))?;
            ensure!(state()? == after, "`{line}` was committed again");
        }
        let total = machines.write_file(1, "new.csv", "name,mac\nweb2,\nTotal,\n")?;
        machines
            .cli_says(
                &format!("devices import {total}"),
                1,
                "line 3: `Total` is a new device",
            )
            .map(drop)
    })
}
