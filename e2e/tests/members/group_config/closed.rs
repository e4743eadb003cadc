//! A member starts from its data, and serves no client without its group's rules.

use operator_api::ServiceKind;
use rustix::process::Signal;

use super::*;

#[test]
fn oracles_hold_through_drawn_pairs_of_mishaps() -> anyhow::Result<()> {
    for service in ServiceKind::ALL {
        let mut campaign = std::process::Command::new(env!("CARGO_BIN_EXE_campaign"));
        campaign.args(["crossed", service.name(), "--rounds", "2", "--seed", "1"]);
        e2e::process::run(campaign, None)?;
    }
    Ok(())
}

#[test]
fn members_that_cannot_decrypt_the_rules_serve_nothing_until_these_are_replaced() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        machines.put(1, "public", b"public")?;
        let names = json!([{"pattern": "^keys/", "refuse": true}]);
        change(machines, json!({"service": {"names": names}}))?;
        machines.kill_all(ALL);
        fs::write(machines.secret_file()?, "other".repeat(8))?;
        for number in ALL {
            fs::remove_dir_all(machines.data(number).join("keys"))?;
            machines.start_configured(number)?;
        }
        await_status(machines, 3, "10.0.0.1, 10.0.0.2, 10.0.0.3 need help: version 2")?;
        responds(curl("http://10.0.0.1/public"), 503)?;
        let replaces = "replaces a configuration that cannot be decrypted";
        machines.cli_says(&format!("config apply {CONFIG_FILE}"), 0, replaces)?;
        await_file(machines, &ALL, "public", b"public")
    })
}

#[test]
fn members_start_without_dns_and_report_readiness() -> anyhow::Result<()> {
    let setup = Setup::tftp().fields(json!({"seeds": ["a.test", "b.test", "c.test"]}));
    setup.on_idle_machines(|machines| {
        let hosts = machines.scratch().join("hosts");
        fs::write(&hosts, "10.0.0.1 a.test\n10.0.0.2 b.test\n10.0.0.3 c.test\n")?;
        for file in ["/etc/hosts", "/etc/resolv.conf"] {
            e2e::namespace::run("mount", &["--bind", &hosts.to_string_lossy(), file])?;
        }
        machines.start_all(ALL)?;
        machines.await_whole()?;
        await_history(machines, "the members' files")?;
        eventually("the members know each other's addresses", DEADLINE, || {
            for number in ALL {
                let known = fs::read_to_string(machines.data(number).join("known-hosts.json"))?;
                ensure!(known.matches(".test").count() == 3);
            }
            Ok(())
        })?;

        machines.kill_all(ALL);
        fs::write(&hosts, "")?;
        // No interface is in this network.
        machines.edit(1, |file| file["addresses"] = json!(["10.7.0.100/24"]))?;
        machines.start_all([1, 2])?;
        machines.leader(&[1, 2], 3)?;
        let (socket, mut message) = (machines.scratch().join("notify"), [0; 256]);
        let systemd = std::os::unix::net::UnixDatagram::bind(&socket)?;
        let mut run = machines.command(3, &RUN)?;
        run.env("NOTIFY_SOCKET", socket);
        let _third = Process::start("the third member", run, machines.scratch().join("output"))?;
        systemd.set_read_timeout(Some(DEADLINE))?;
        while !message.starts_with(b"READY=1") {
            systemd.recv(&mut message)?;
        }
        ensure!(message.starts_with(b"READY=1\nSTATUS=started, and caught up"));
        machines.put(2, "menu", b"menu")?;
        await_status(machines, 0, "the group survives 1 failure")?;
        await_status(
            machines,
            0,
            "a.test: this machine's edit of addresses is not in force",
        )
    })
}

#[test]
fn store_that_restarts_with_a_new_tokens_file_is_never_open() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        machines.kill_all(ALL);
        for number in ALL {
            machines.edit(number, |file| {
                file["service"]["tokensFile"] = "/var/lib/quorate/tokens".into()
            })?;
        }
        machines.cli_says(&RUN.join(" "), 1, "cannot read /var/lib/quorate/tokens")?;
        for number in ALL {
            machines.write_file(number, "tokens", r#"{"tokens": []}"#)?;
            machines.start_configured(number)?;
        }
        let first = eventually("the store decides a request", DEADLINE, || {
            let (status, _) = curl("http://10.0.0.1:2391/v1/kv/key?consistent=false").response()?;
            ensure!(status != 503);
            Ok(status)
        })?;
        ensure!(first == 401, "{first}");

        machines.await_whole()?;
        await_history(machines, "the files of")?;
        machines.cli_says(
            "config rollback",
            1,
            "the members' files own the service's options",
        )?;
        machines.cli("config rollback --take-over")?;
        await_status(machines, 0, "files have another service.tokensFile")
    })
}

#[test]
fn restore_without_the_former_secret_keeps_the_access_rules() -> anyhow::Result<()> {
    on_three(refusing("^keys/"), |machines| {
        machines.put(1, "public", b"public")?;
        machines.put(1, "keys/a", b"secret")?;
        // The default key would be lost with the secret.
        machines.write_file(1, "archive-key", "key".repeat(16))?;
        let key = "--archive-key=/var/lib/quorate/archive-key";
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE, key])?;
        machines.run(1, &["restore", "--archive", ARCHIVE, key, "--trial"])?;
        machines.kill_all(ALL);
        // The second round has another secret.
        for _ in 0..2 {
            machines.configure(1, &refusing("^key/").members(1).file(1))?;
            machines.start_restored(1, &["--archive", ARCHIVE, key, "--restore-without-config"])?;
            machines.await_served(1, "public", b"public")?;
            ensure!(machines.serves(1, "keys/a", b"secret").is_err());
            machines.kill(1);
            fs::write(machines.secret_file()?, "other".repeat(8))?;
        }
        Ok(())
    })
}

#[test]
fn member_without_a_quorum_yields_to_one_with_newer_files() -> anyhow::Result<()> {
    rule("old").members(5).virtual_ip().on_machines(|machines| {
        await_history(machines, "the members' files")?;
        machines.cli("members transfer 10.0.0.3")?;
        await_status(machines, 0, "survives 2 failures")?;
        machines.block(1, "ip protocol tcp")?;
        machines.put(2, "new", b"new")?;
        eventually("the second member has the file", DEADLINE, || {
            responds(machines.admin_request(2, "/v1/files/new")?, 200)?;
            ensure!(machines.status(2)?.applied_index >= machines.status(3)?.applied_index);
            Ok(())
        })?;
        let await_holder = |machines: &Machines, number| {
            eventually("the virtual IP moves", DEADLINE, || {
                ensure!(machines.holders("10.0.0.100")? == [number]);
                Ok(())
            })
        };
        machines.agent(2)?.signal(Signal::STOP)?;
        for number in 3..=5 {
            machines.kill(number);
            // Its kernel would still deliver the log entries that it has queued.
            e2e::namespace::ip(&format!("-n m{number} addr flush to 10.0.0.0/24"))?;
        }
        await_holder(machines, 1)?;
        machines.unblock(1)?;
        machines.agent(2)?.signal(Signal::CONT)?;
        await_holder(machines, 2)
    })
}
