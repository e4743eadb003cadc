//! An edit of the members' files applies whole, opens nothing by absence, and is loud if the commands own its document.

use super::*;

fn deploy(machines: &Machines, setup: &Setup) -> anyhow::Result<()> {
    ALL.into_iter().try_for_each(|number| {
        machines.configure(number, &file(setup.clone()))?;
        machines.reload(number)
    })
}

#[test]
fn reload_tells_its_result_and_takes_over_only_with_the_flag() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        let reload = |number, setup: Setup, flags: &str, code, part: &str| {
            machines.configure(number, &file(setup))?;
            let line = format!("config reload {CONFIG_FILE} {flags}");
            machines
                .at(number)
                .cli_says(line.trim_end(), code, part)
                .map(drop)
        };
        await_status(machines, 0, "tftp is healthy")?;
        reload(1, refusing("("), "", 1, "cannot be reloaded")?;
        reload(1, refusing("^key"), "", 3, "make the same edit on most members")?;
        reload(
            2,
            refusing("^key"),
            "",
            0,
            "version 2 is committed, and changes service.names",
        )?;
        reload(3, refusing("^key"), "--json", 0, r#""changed":false"#)?;
        reload(1, rule("old"), "", 1, "config confirm")?;
        reload(2, rule("old"), "--yes", 0, "version 3 is committed")?;
        reload(3, rule("old"), "", 0, "version 3 is in force")?;

        apply(machines, rule("commanded"))?;
        let owned = "the commands own the service's options";
        reload(1, rule("old"), "", 3, owned)?;
        reload(1, rule("new"), "", 1, owned)?;
        await_status(machines, 4, owned)?;
        reload(1, rule("new"), "--take-over", 3, "most members")?;
        machines.cli_says("config show", 0, "commanded")?;
        reload(2, rule("new"), "--take-over", 0, "version 6 is committed")?;
        reload(3, rule("new"), "", 0, "version 6 is in force")?;
        await_status(machines, 0, "tftp is healthy")?;

        machines.edit(1, |file| {
            file["seeds"] = json!(["10.0.0.1", "10.0.0.2", "10.0.0.4"])
        })?;
        machines.cli_says("config reload", 0, "version 6 is in force")?;
        machines.edit(1, |file| file["checkCommand"] = json!("true"))?;
        machines
            .cli_says("config reload", 3, "restart this member")
            .map(drop)
    })
}

#[test]
fn hub_opens_by_an_explicit_value_or_a_confirmation_and_not_by_absence() -> anyhow::Result<()> {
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

            deploy(machines, &Setup::adc())?;
            await_status(
                machines,
                4,
                "10.0.0.1, 10.0.0.2, 10.0.0.3 need help: this machine's edit",
            )?;
            machines.cli_says("config confirm", 0, "changes service.chatClassMin")?;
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

#[test]
fn revocation_in_a_file_that_the_commands_own_degrades_the_group() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        write_tokens(machines, &ALL, &["ops", "old"])?;
        deploy(
            machines,
            &Setup::kv().options(json!({"tokensFile": "/var/lib/quorate/tokens"})),
        )?;
        await_history(machines, "service.tokensFile")?;
        change(machines, json!({"service": {"connectionsMax": 500}}))?;
        await_status(
            machines,
            0,
            "10.0.0.1, 10.0.0.2, 10.0.0.3: this machine's files have another",
        )?;
        write_tokens(machines, &[1], &["ops"])?;
        await_status(
            machines,
            4,
            "edit of service.tokensFile is not in force: the commands own",
        )?;
        await_token("old", 200)?;
        machines.cli(&format!("config apply {CONFIG_FILE}"))?;
        await_token("old", 401)?;
        await_status(machines, 0, "kv is healthy")
    })
}

#[test]
fn renewed_certificate_outlasts_an_apply_and_a_rollback() -> anyhow::Result<()> {
    let tls = json!({"certFile": "/var/lib/quorate/pem", "keyFile": "/var/lib/quorate/pem"});
    let hub = |motd: &str| Setup::adc().options(json!({"tls": tls, "motd": motd}));
    hub("old").virtual_ip().on_idle_machines(|machines| {
        let issue = |machines: &Machines, year, numbers: &[usize]| {
            let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate()?);
            params.not_before = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&key)?;
            for number in numbers {
                machines.write_file(*number, "pem", certificate.pem() + &key.serialize_pem())?;
            }
            anyhow::Ok(e2e::adc::tls::key_print(certificate.der()))
        };
        issue(machines, 2020, &ALL)?;
        let renewed = issue(machines, 2021, &[2])?;
        machines.start_all(ALL)?;
        machines.await_cli("status", 0, &renewed)?;
        for line in [
            format!("config apply {CONFIG_FILE} --take-over"),
            "config rollback 1".to_owned(),
        ] {
            machines.configure(1, &file(hub("new")))?;
            ensure!(
                !machines
                    .cli_says(&line, 0, "and changes service.motd")?
                    .contains("service.tls")
            );
            machines.cli_says("status", 0, &renewed)?;
        }
        machines.cli_says(
            &format!("config diff {CONFIG_FILE}"),
            3,
            "the group keeps its certificate",
        )?;
        issue(machines, 2999, &[3])?;
        await_status(machines, 4, "the certificate becomes valid only in")?;
        machines.await_cli("status", 0, &issue(machines, 2022, &[3])?)?;
        machines.cli_says("config rollback --check", 1, "the members' files own")?;
        machines
            .cli_says("config rollback --take-over", 0, "and changes service.motd")
            .map(drop)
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
