//! The admin port's TLS, and its tokens with a scope.

use super::*;

#[test]
fn scoped_token_permits_only_its_scope_over_tls_until_it_is_revoked() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        let files = machines.cli("tokens create deploy --scope files")?;
        let backup = machines.cli("tokens create nightly --scope backup")?;
        apply(machines, rule("new"))?;
        let with = |token: &str, line: &str| {
            let line = format!("{line} --admin 10.0.0.2:9401 --token-file @");
            command(machines, &line, token)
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
            match is_permitted {
                true => ensure!(code == 0, "{line}: {said}"),
                false => ensure!(said.contains("does not permit"), "{line}: {said}"),
            }
        }

        curl_needs_tls_and_its_own_origin(machines, &files)?;

        machines.cli("tokens revoke deploy")?;
        machines.cli("config rollback")?;
        ensure!(with(&files, "files put @ menu")?.0 != 0 && !machines.cli("tokens ls")?.contains("deploy"));
        let logs = ALL.iter().map(|&number| Ok(machines.agent(number)?.output()));
        let logs: String = logs.collect::<anyhow::Result<_>>()?;
        ensure!(
            logs.contains("POST /v1/tokens/revoke")
                && logs.contains("failed login")
                && logs.contains(r#"files/menu" who="deploy""#)
                && !logs.contains(files.trim())
        );
        Ok(())
    })
}

fn curl_needs_tls_and_its_own_origin(machines: &Machines, token: &str) -> anyhow::Result<()> {
    let ca = machines.data(1).join("keys/authority.pem");
    let delete = |scheme: &str| {
        curl(format!("{scheme}://member.quorate:9401/v1/files/missing"))
            .token(token)
            .args(["-X", "DELETE", "--connect-to", "::10.0.0.100:", "--cacert"])
            .args([&ca])
    };
    responds(delete("http"), 403)?;
    responds(delete("https").args(["-H", "Origin: https://other.example"]), 403)?;
    eventually("curl reaches the leader over TLS", DEADLINE, || {
        responds(delete("https"), 404)
    })
}

#[test]
fn command_sends_no_token_to_a_plain_server() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        machines.write_file(1, "token", "token".repeat(8))?;
        let words =
            "tokens ls --service tftp --wait 1 --admin 10.0.0.2:80 --token-file /var/lib/quorate/token";
        let mut listing = machines.command(1, &Vec::from_iter(words.split(' ')))?;
        let said = String::from_utf8(listing.output()?.stderr)?;
        ensure!(said.contains("does not speak TLS"), "{said}");
        Ok(())
    })
}
