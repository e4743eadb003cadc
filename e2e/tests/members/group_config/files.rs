//! An edit of the members' files applies whole, opens nothing by absence, and holds up no revocation.

use super::*;

fn deploy(machines: &Machines, setup: &Setup) -> anyhow::Result<()> {
    ALL.into_iter().try_for_each(|number| {
        machines.configure(number, &file(setup.clone()))?;
        machines.reload(number)
    })
}

#[test]
fn option_that_a_command_has_set_goes_when_the_files_drop_it() -> anyhow::Result<()> {
    let uploads = |from: Value| {
        with_http().options(json!({"uploads": [{"prefix": "a/", "overwrite": true, "from": from}]}))
    };
    on_three(uploads(json!([])), |machines| {
        let await_upload = |is_taken: bool| {
            eventually("an upload is decided", DEADLINE, || {
                let (status, _) = curl("http://10.0.0.100/a/file").put("text").response()?;
                ensure!(status < 500 && (status < 300) == is_taken, "{status}");
                Ok(())
            })
        };
        await_upload(false)?;
        machines.run(
            1,
            &[
                "config",
                "edit",
                "--yaml",
                "--editor",
                "sed -i s,255.255.255.255/32,10.0.0.0/24,",
            ],
        )?;
        await_upload(true)?;
        await_status(machines, 0, "files have another service.uploads")?;
        deploy(machines, &with_http())?;
        await_upload(false)
    })
}

#[test]
fn hub_opens_by_an_explicit_value_or_a_command_and_not_by_absence() -> anyhow::Result<()> {
    let hub = |options| Setup::adc().options(options);
    on_three(
        hub(json!({"registeredOnly": true, "chatClassMin": "operator"})),
        |machines| {
            deploy(
                machines,
                &hub(json!({"motd": "news", "chatClassMin": "operator"})),
            )?;
            await_status(machines, 4, "service.registeredOnly is missing or empty")?;
            ensure!(
                !machines
                    .cli_says("config show", 0, "registeredOnly")?
                    .contains("news")
            );
            deploy(
                machines,
                &hub(json!({"motd": "news", "chatClassMin": "operator", "registeredOnly": false})),
            )?;
            ensure!(
                !machines
                    .await_cli("config show", 0, "news")?
                    .contains("registeredOnly")
            );

            machines.run(1, &["config", "edit", "--editor", "sed -i s/[Oo]perator/owner/"])?;
            deploy(machines, &Setup::adc())?;
            await_status(
                machines,
                4,
                "10.0.0.1, 10.0.0.2, 10.0.0.3 need help: this machine's edit",
            )?;
            machines.cli_says(&format!("config apply {CONFIG_FILE}"), 0, "lets guests chat")?;
            await_status(machines, 0, "adc is healthy")
        },
    )
}

#[test]
fn server_and_witness_revoke_a_token_beside_a_refused_edit() -> anyhow::Result<()> {
    let setup = Setup::kv()
        .witness()
        .virtual_ip()
        .spares(1)
        .options(json!({"tokensFile": "/var/lib/quorate/tokens"}));
    setup.on_idle_machines(|machines| {
        let tokens = |name: &str| {
            json!({"tokens": [{"name": "app", "token": name.repeat(8), "access": "read"}]}).to_string()
        };
        for number in ALL {
            machines.write_file(number, "tokens", tokens("old"))?;
            machines.start_configured(number)?;
        }
        machines.await_whole()?;
        await_history(machines, "the members' files")?;
        await_status(machines, 0, "kv is healthy")?;
        for number in [1, 2] {
            machines.edit(number, |file| file["addresses"] = json!(["10.0.0.4/24"]))?;
            machines.reload(number)?;
        }
        await_status(machines, 4, "another host already has")?;
        machines.kill(2);
        machines.write_file(1, "tokens", tokens("new"))?;
        eventually("the token is revoked", DEADLINE, || {
            responds(
                curl("http://10.0.0.100:2390/v1/kv/a").token(&"old".repeat(8)),
                401,
            )
        })
    })
}

/// Runs a test on a store whose members' tokens files have `ops`.
fn with_tokens(test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        write_tokens(machines, &ALL, &["ops"])?;
        deploy(
            machines,
            &Setup::kv().options(json!({"tokensFile": "/var/lib/quorate/tokens"})),
        )?;
        await_token("old", 401)?;
        test(machines)
    })
}

#[test]
fn token_that_is_in_no_members_file_any_more_is_revoked() -> anyhow::Result<()> {
    with_tokens(|machines| {
        write_tokens(machines, &[1], &["ops", "old"])?;
        machines.cli(&format!("config apply {CONFIG_FILE}"))?;
        await_token("old", 200)?;
        // The first machine has then compared its file with the applied version.
        await_status(
            machines,
            0,
            "10.0.0.2, 10.0.0.3: this machine's files have another service.tokensFile",
        )?;
        write_tokens(machines, &[1], &["ops"])?;
        await_token("old", 401)
    })
}

#[test]
fn edit_of_a_tried_option_is_committed_and_outlasts_the_rollback() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        let try_for = |time: &str, service: Value| {
            let (code, said) = command(
                machines,
                &format!("config apply @ --try {time}"),
                json!({"service": service}),
            )?;
            ensure!(code == 0, "{said}");
            Ok(())
        };
        try_for("1h", names("tried"))?;
        let (code, said) = apply_input(machines, json!({"service": names("tried")}))?;
        ensure!(code == 1 && said.contains("config confirm"), "{said}");
        deploy(machines, &rule("first"))?;
        machines.await_cli("config show", 0, "first")?;
        machines.cli("config confirm")?;

        try_for("8s", names("tried"))?;
        deploy(machines, &rule("second"))?;
        await_history(machines, "not confirmed in time")?;
        machines.await_cli("config show", 0, "second").map(drop)
    })
}

#[test]
fn rollback_of_a_tried_revocation_leaves_it_alone_once_the_files_have_it() -> anyhow::Result<()> {
    with_tokens(|machines| {
        write_tokens(machines, &ALL, &["ops", "old"])?;
        await_token("old", 200)?;
        let tokens = json!({"tokens": [{"name": "ops", "token": "ops".repeat(8), "access": "read"}]});
        let tried = machines.write_file(1, "tried", tokens.to_string())?;
        let options = json!({"service": {"kind": "kv", "tokensFile": tried}});
        let (code, said) = command(machines, "config apply @ --try 10s", options)?;
        ensure!(code == 0, "{said}");
        write_tokens(machines, &ALL, &["ops"])?;
        await_history(machines, "not confirmed in time")?;
        let history = machines.cli("config history")?;
        let rollback = history.lines().find(|line| line.contains("not confirmed"));
        ensure!(
            rollback.is_some_and(|line| !line.contains("tokensFile")),
            "{history}"
        );
        await_token("old", 401)
    })
}

#[test]
fn files_of_a_moved_source_keep_their_rule_until_they_are_gone() -> anyhow::Result<()> {
    let source = |prefix: &str| {
        let source = json!({"type": "directory", "name": "keys", "directory": format!("/var/lib/quorate/{prefix}"), "prefix": prefix});
        let rule = json!({"pattern": format!("^{prefix}/"), "refuse": true});
        with_http().options(json!({"sources": [source], "names": [rule]}))
    };
    with_http()
        .members(1)
        .spares(2)
        .virtual_ip()
        .on_machines(|machines| {
            for directory in ["keys", "key"] {
                fs::create_dir(machines.disk(1).join(directory))?;
            }
            machines.write_file(1, "keys/k", "secret")?;
            apply(machines, source("keys"))?;
            machines.await_cli("files ls", 0, "keys/k")?;
            apply(machines, source("key"))?;
            responds(curl("http://10.0.0.100/keys/k"), 403)?;
            machines.cli("files accept keys")?;
            eventually("the rule ends", DEADLINE, || {
                responds(curl("http://10.0.0.100/keys/k"), 404)
            })
        })
}
