//! The sample playbook, with real Ansible.

use anyhow::{Context as _, ensure};
use e2e::ipxe::Ticket;
use e2e::machines::{Machines, address};
use e2e::{Setup, Site as _, curl};
use serde_json::{Value, json};

use super::boot_records::{may_start, server, ticket};

/// Runs the playbook on the first machine, and returns the number of tasks that report a change.
fn play(machines: &Machines, flags: &[&str], more: &Value) -> anyhow::Result<u32> {
    let site = json!({
        "quorate_agent": e2e::program::agent()?, "quorate_directory": "/var/lib/quorate/srv",
        "quorate_kernel": "/var/lib/quorate/linux", "ansible_python_interpreter": "/usr/bin/python3",
    });
    let (inventory, site, more) = (format!("{},", address(1)), site.to_string(), more.to_string());
    let playbook = e2e::program::source_root().join("packaging/ansible/boot-server.yml");
    let playbook = playbook.to_string_lossy();
    let words = [
        "-c", "local", "-i", &inventory, "-e", &site, "-e", &more, &playbook,
    ];
    let mut command = machines.program(1, &["ansible-playbook".into()], &[&words, flags].concat());
    command
        .env("LC_ALL", "C.UTF-8")
        .env("ANSIBLE_HOME", machines.scratch());
    let ended = command.env("ANSIBLE_REMOTE_TEMP", machines.scratch()).output()?;
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    ensure!(ended.status.success(), "{said}");
    let count = said
        .rsplit_once("changed=")
        .and_then(|(_, rest)| rest.split(' ').next());
    Ok(count.context("no recap")?.parse()?)
}

#[test]
fn playbook_is_checked_applied_repeated_and_reverted_and_installs_once() -> anyhow::Result<()> {
    let setup = Setup::tftp()
        .members(1)
        .options(json!({"http": {"listen": "0.0.0.0:80"}}));
    setup.on_machines(|machines| {
        machines.write_file(1, "linux", "kernel")?;
        machines.write_file(1, "initrd.gz", "initrd")?;
        let (same, server) = (json!({}), server(1));
        let state =
            || ["config history", "devices ls --json", "files ls"].map(|line| machines.cli(line).ok());
        let empty = state();
        let refused = play(machines, &[], &same);
        ensure!(refused.is_err_and(|error| error.to_string().contains("the members' files own")));
        let first = json!({"quorate_take_over": true});
        std::fs::remove_dir(machines.disk(1).join("srv"))?;
        ensure!(play(machines, &["--check"], &first)? == 4 && state() == empty);
        ensure!(play(machines, &[], &first)? == 4);
        ensure!(may_start(&ticket(&server, "525400000001__")?, &server)?);

        let installed = state();
        ensure!(play(machines, &[], &same)? == 0 && state() == installed);
        ensure!(Ticket::select(&server, "525400000001__")?.is_none());

        let device =
            json!({"name": "web1", "mac": "52:54:00:00:00:01", "disk": "/dev/sdb", "installation": 1});
        let edited = json!({"quorate_rules": [], "quorate_devices": [device]});
        ensure!(play(machines, &["--check"], &edited)? == 2);
        for (variables, status, disk) in [(&edited, 404, "/dev/sdb"), (&same, 403, "/dev/sda")] {
            ensure!(play(machines, &[], variables)? == 2);
            ensure!(curl(format!("http://{server}/private/key")).response()?.0 == status);
            machines.cli_says("devices show web1", 0, disk)?;
        }
        Ok(())
    })
}
