//! A member starts from its data, and serves no client without its group's rules.

use super::*;

#[test]
fn oracles_hold_through_drawn_pairs_of_mishaps() {
    for service in ServiceKind::ALL {
        let mut run = std::process::Command::new(env!("CARGO_BIN_EXE_campaign"));
        let output = run
            .args(["crossed", service.name(), "--rounds", "2", "--seed", "1"])
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

#[test]
fn members_that_cannot_decrypt_the_rules_serve_nothing_until_these_are_replaced() {
    let name = "closed::members_that_cannot_decrypt_the_rules_serve_nothing_until_these_are_replaced";
    on_three(
        name,
        &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}),
        |machines| {
            machines.put(1, "public", b"public")?;
            command(
                machines,
                "config apply @",
                json!({"service": {"names": [{"pattern": "^keys/", "refuse": true}]}}),
            )?;
            ALL.into_iter().for_each(|number| machines.kill(number));
            fs::write(machines.secret_file()?, "other".repeat(8))?;
            for number in ALL {
                fs::remove_dir_all(machines.disk(number).join("tftp/keys"))?;
                machines.start_configured(number)?;
            }
            await_status(machines, 3, "10.0.0.1, 10.0.0.2, 10.0.0.3 need help: version 2")?;
            for url in ["http://10.0.0.1/public", "http://10.0.0.1:9401/v1/files/public"] {
                let response = curl(&[url])?;
                ensure!(response.ends_with("503"), "{url}: {response}");
            }
            let (code, said) = machines.outcome(1, &["config", "apply", CONFIG_FILE])?;
            ensure!(
                code == 0 && said.contains("replaces a configuration that cannot be decrypted"),
                "{said}"
            );
            await_file(machines, &ALL, "public", b"public")
        },
    );
}

#[test]
fn members_start_without_dns_and_report_readiness() -> anyhow::Result<()> {
    isolated(
        "group_config::closed::members_start_without_dns_and_report_readiness",
        || {
            let place = tempfile::tempdir()?;
            let (mut machines, hosts) = (Machines::connect(3, place.path())?, place.path().join("hosts"));
            fs::write(&hosts, "10.0.0.1 a.test\n10.0.0.2 b.test\n10.0.0.3 c.test\n")?;
            for file in ["/etc/hosts", "/etc/resolv.conf"] {
                e2e::namespace::run("mount", &["--bind", &hosts.to_string_lossy(), file])?;
            }
            let mut fields = json!({"seeds": ["a.test", "b.test", "c.test"], "service": {"kind": "tftp"}});
            for number in ALL {
                machines.configure(number, &fields)?;
                machines.start_configured(number)?;
            }
            machines.leader(&ALL, 3)?;
            await_history(&machines, "the members' files")?;
            eventually("the members know each other's addresses", DEADLINE, || {
                for number in ALL {
                    ensure!(
                        fs::read_to_string(machines.disk(number).join("tftp/known-hosts.json"))?
                            .matches(".test")
                            .count()
                            == 3
                    );
                }
                Ok(())
            })?;

            ALL.into_iter().for_each(|number| machines.kill(number));
            fs::write(&hosts, "")?;
            // No interface is in this network.
            fields["addresses"] = json!(["10.7.0.100/24"]);
            machines.configure(1, &fields)?;
            [1, 2]
                .into_iter()
                .try_for_each(|number| machines.start_configured(number))?;
            machines.leader(&[1, 2], 3)?;
            let (socket, mut message) = (place.path().join("notify"), [0; 256]);
            let systemd = std::os::unix::net::UnixDatagram::bind(&socket)?;
            let mut run = machines.command(3, &["run", "--config", CONFIG_FILE])?;
            run.env("NOTIFY_SOCKET", socket);
            let _third = e2e::process::Process::start("the third member", run, place.path().join("output"))?;
            systemd.set_read_timeout(Some(DEADLINE))?;
            systemd.recv(&mut message)?;
            ensure!(message.starts_with(b"READY=1\nSTATUS=started, and caught up"));
            machines.put(2, "menu", b"menu")?;
            await_status(&machines, 4, "the group survives 1 failure")
        },
    )
}

#[test]
fn store_that_restarts_with_a_new_tokens_file_is_never_open() {
    let name = "closed::store_that_restarts_with_a_new_tokens_file_is_never_open";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        for number in ALL {
            machines.kill(number);
            machines.configure(
                number,
                &file(&json!({"kind": "kv", "tokensFile": "/var/lib/quorate/tokens"})),
            )?;
        }
        let (code, said) = machines.outcome(1, &["run", "--config", CONFIG_FILE])?;
        ensure!(
            code == 1 && said.contains("cannot read /var/lib/quorate/tokens"),
            "{said}"
        );
        for number in ALL {
            fs::write(machines.disk(number).join("tokens"), r#"{"tokens": []}"#)?;
            machines.start_configured(number)?;
        }
        let first = eventually("the store decides a request", DEADLINE, || {
            let status = curl(&[
                "-o",
                "/dev/null",
                "http://10.0.0.1:2391/v1/kv/key?consistent=false",
            ])?;
            ensure!(status != "000" && status != "503");
            Ok(status)
        })?;
        ensure!(first == "401", "{first}");

        machines.leader(&ALL, 3)?;
        await_history(machines, "the files of")?;
        machines.run(1, &["config", "rollback"])?;
        await_status(machines, 4, "most members' files have another service.tokensFile")
    });
}

#[test]
fn restore_without_the_former_secret_needs_access_rules() {
    let name = "closed::restore_without_the_former_secret_needs_access_rules";
    let closed = json!({"kind": "tftp", "names": [{"pattern": "^keys/", "refuse": true}]});
    on_three(name, &closed, |machines| {
        const ARCHIVE: &str = "/var/lib/quorate/archive";
        machines.put(1, "public", b"public")?;
        machines.run(1, &["backup", "--service", "tftp", "--archive", ARCHIVE])?;
        machines.run(1, &["restore", "--archive", ARCHIVE, "--trial"])?;
        ALL.into_iter().for_each(|number| machines.kill(number));
        let secret_file = machines.secret_file()?;
        let restore = |service: &Value| {
            machines.configure(1, &json!({"seeds": ["10.0.0.1"], "service": service}))?;
            let words = [
                "run",
                "--config",
                CONFIG_FILE,
                "--restore-archive",
                ARCHIVE,
                "--restore-without-config",
            ];
            e2e::process::Process::start(
                "the member",
                machines.command(1, &words)?,
                machines.disk(1).join("restoring"),
            )
        };
        let unrelated = json!({"kind": "tftp", "names": [{"pattern": "^key/", "refuse": true}]});
        // The second round has another secret.
        for _ in 0..2 {
            fs::remove_dir_all(machines.disk(1).join("tftp"))?;
            let open = restore(&unrelated)?;
            eventually("the restore stops", DEADLINE, || {
                ensure!(
                    open.output().contains("would lack the access rule for `^keys/`"),
                    "{}",
                    open.output()
                );
                Ok(())
            })?;
            drop(open);
            fs::write(&secret_file, "other".repeat(8))?;
        }
        let _restored = restore(&closed)?;
        eventually("the file is restored", DEADLINE, || {
            machines.serves(1, "public", b"public")
        })
    });
}

#[test]
fn member_without_a_quorum_yields_to_one_with_newer_files() -> anyhow::Result<()> {
    isolated(
        "group_config::closed::member_without_a_quorum_yields_to_one_with_newer_files",
        || {
            let (place, all) = (tempfile::tempdir()?, [1, 2, 3, 4, 5]);
            let mut machines = Machines::connect(5, place.path())?;
            for number in all {
                machines.configure(number, &file(&rule("old")))?;
                machines.start_configured(number)?;
            }
            machines.leader(&all, 5)?;
            await_history(&machines, "the members' files")?;
            machines.run(1, &["members", "transfer", "10.0.0.3"])?;
            await_status(&machines, 0, "survives 2 failures")?;
            machines.block(1, "ip protocol tcp")?;
            machines.put(2, "new", b"new")?;
            eventually("the second member has the file", DEADLINE, || {
                ensure!(curl(&["http://10.0.0.2:9401/v1/files/new"])?.ends_with("200"));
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
            await_holder(&machines, 1)?;
            machines.unblock(1)?;
            machines.agent(2)?.signal(Signal::CONT)?;
            await_holder(&machines, 2)
        },
    )
}
