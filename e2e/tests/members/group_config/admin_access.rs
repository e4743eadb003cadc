//! The admin port's TLS, and its tokens with a scope.

use super::*;

#[test]
fn scoped_token_permits_only_its_scope_over_tls_until_it_is_revoked() {
    let name = "admin_access::scoped_token_permits_only_its_scope_over_tls_until_it_is_revoked";
    on_three(name, &rule("old"), |machines| {
        let mut strict = file(&rule("old"));
        strict["adminTokensNeedTls"] = true.into();
        for number in ALL {
            machines.configure(number, &strict)?;
            machines.start_configured(number)?;
        }
        machines.leader(&ALL, 3)?;
        let files = machines.run(1, &["tokens", "create", "deploy", "--scope", "files"])?;
        let backup = machines.run(1, &["tokens", "create", "nightly", "--scope", "backup"])?;
        apply(machines, &rule("new"))?;
        let with = |token: &str, line: &str| {
            command(
                machines,
                &format!("{line} --admin 10.0.0.2:9401 --token-file @"),
                token,
            )
        };
        for (token, line, is_permitted) in [
            (&files, "files put @ menu", true),
            (&backup, "files put @ menu", false),
            (&files, "backup --archive /var/lib/quorate/archive", false),
            (&backup, "backup --archive /var/lib/quorate/archive", true),
            (&files, "config show", false),
            (&files, "tokens create other --scope read", false),
        ] {
            let (code, said) = with(token, line)?;
            ensure!(
                if is_permitted {
                    code == 0
                } else {
                    said.contains("does not permit")
                },
                "{line}: {said}"
            );
        }

        curl_needs_tls_and_its_own_origin(machines, &files)?;

        machines.run(1, &["tokens", "revoke", "deploy"])?;
        machines.run(1, &["config", "rollback"])?;
        ensure!(
            with(&files, "files put @ menu")?.0 != 0
                && !machines.run(1, &["tokens", "ls"])?.contains("deploy")
        );
        let logs = ALL
            .map(|number| {
                machines
                    .agent(number)
                    .map(|agent| agent.output())
                    .unwrap_or_default()
            })
            .concat();
        ensure!(
            logs.contains("POST /v1/tokens/revoke")
                && logs.contains("failed login")
                && logs.contains(r#"files/menu" who="deploy""#)
                && !logs.contains(files.trim())
        );
        Ok(())
    });
}

fn curl_needs_tls_and_its_own_origin(machines: &Machines, token: &str) -> anyhow::Result<()> {
    let (header, ca) = (
        format!("Authorization: Bearer {}", token.trim()),
        machines.disk(1).join("tftp/keys/authority.pem"),
    );
    let status = |scheme: &str, other: &str| {
        let url = format!("{scheme}://member.quorate:9401/v1/files/missing");
        curl(&[
            "-X",
            "DELETE",
            "-o",
            "/dev/null",
            "-H",
            &header,
            "-H",
            other,
            "--cacert",
            &ca.to_string_lossy(),
            "--connect-to",
            "::10.0.0.100:",
            &url,
        ])
    };
    ensure!(
        [
            status("http", "X:")?,
            status("https", "Origin: https://other.example")?
        ] == ["403"; 2]
    );
    eventually("curl reaches the leader over TLS", DEADLINE, || {
        ensure!(status("https", "X:")? == "404");
        Ok(())
    })
}

#[test]
fn command_that_requires_tls_refuses_a_plain_server() {
    let name = "admin_access::command_that_requires_tls_refuses_a_plain_server";
    on_three(
        name,
        &json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}),
        |machines| {
            fs::write(machines.disk(1).join("token"), "token".repeat(8))?;
            let words =
                "tokens ls --service tftp --wait 1 --admin 10.0.0.2:80 --token-file /var/lib/quorate/token";
            let mut listing = machines.command(1, &Vec::from_iter(words.split(' ')))?;
            let said = String::from_utf8(listing.env("QUORATE_REQUIRE_TLS", "1").output()?.stderr)?;
            ensure!(said.contains("does not speak TLS"), "{said}");
            Ok(())
        },
    );
}
