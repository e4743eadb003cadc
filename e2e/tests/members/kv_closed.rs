//! A store is closed unless its configuration says otherwise, and no client can lock out the admin token.

use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::Machines;
use e2e::{Setup, Site as _, curl, eventually};
use serde_json::json;

/// The files of the start page, which do not mention access.
fn by_default() -> Setup {
    Setup::kv().options(json!({"access": null}))
}

/// Adds a user with these words, and returns the lines for a shell.
fn add_user(machines: &Machines, words: &str) -> anyhow::Result<String> {
    machines.cli(&format!(
        "kv user add {words} --save-ca {}/ca.pem",
        machines.scratch().display()
    ))
}

/// Runs etcdctl on another host, in a shell that has evaluated `environment`.
fn etcdctl(environment: &str, words: &str) -> anyhow::Result<String> {
    let (mut shell, program) = (Command::new("sh"), e2e::etcd::programs()?.join("etcdctl"));
    shell.args(["-c", &format!("{environment}\n{} {words}", program.display())]);
    e2e::process::run(shell, None)
}

/// Logs in with the variables in `environment`, and reads a key over the HTTP API, which edge caches have too.
fn read_as(environment: &str, address: &str, key: &str) -> anyhow::Result<String> {
    let variable = |name| {
        let (_, rest) = environment
            .split_once(&format!("ETCDCTL_{name}='"))
            .unwrap_or_default();
        rest.split('\'').next().unwrap_or_default()
    };
    let request =
        |path: &str| curl(format!("https://{address}/{path}")).args(["--cacert", variable("CACERT")]);
    let login = json!({"name": variable("USER"), "password": variable("PASSWORD")});
    let said = request("v3/auth/authenticate").post(&login.to_string()).text()?;
    let said: serde_json::Value = serde_json::from_str(&said)?;
    let token = said["token"].as_str().unwrap_or_default();
    request(&format!("v1/kv/{key}?raw")).token(token).text()
}

#[test]
fn new_store_admits_only_its_users_over_tls_also_at_an_edge_cache() -> anyhow::Result<()> {
    by_default().virtual_ip().cache().on_machines(|machines| {
        machines.cli("kv set app/password hunter2 --blocking")?;
        let user = add_user(machines, "app --prefix app/")?;
        ensure!(etcdctl(&user, "get app/password")?.contains("hunter2"));
        ensure!(etcdctl(&user, "put other x").is_err());
        ensure!(add_user(machines, "app").is_err(), "the user was replaced");
        etcdctl(&user, "put app/colour red")?;
        for address in ["10.0.0.100:2390", "10.0.0.2:2391", "10.0.0.4:2391"] {
            eventually(address, DEADLINE, || {
                ensure!(read_as(&user, address, "app/colour")? == "red");
                Ok(())
            })?;
            for (scheme, status) in [("http", 403), ("https", 401)] {
                let read = curl(format!("{scheme}://{address}/v1/kv/app/password")).args(["--insecure"]);
                let response = read.response()?;
                ensure!(response.0 == status, "{scheme}://{address}: {response:?}");
            }
        }
        ensure!(machines.at(4).cli("kv get app/colour")? == "red");

        let renewed = add_user(machines, "app --replace")?;
        etcdctl(&renewed, "put app/colour red")?;
        ensure!(
            etcdctl(&renewed, "put other x").is_err(),
            "a new password has added rights"
        );
        machines.cli_refuses("kv user add app --replace --read-only", "--prefix")?;
        let reader = add_user(machines, "app --replace --read-only --prefix app/")?;
        ensure!(
            etcdctl(&user, "get app/colour").is_err(),
            "the former password works"
        );
        ensure!(
            etcdctl(&reader, "get app/colour")?.contains("red")
                && etcdctl(&reader, "del app/colour").is_err()
        );
        machines.cli("kv user rm app")?;
        ensure!(etcdctl(&reader, "get app/colour").is_err());

        let root = add_user(machines, "ops --root")?;
        ensure!(
            etcdctl(&root, "auth disable").is_err(),
            "all users are locked out"
        );
        ensure!(etcdctl(&root, "get app/colour")?.contains("red"));
        machines.cli_refuses("kv user rm root", "invalid auth management")?;
        let (admin, token) = (machines.admin_address(1)?, machines.data(1).join("keys/token"));
        let listed = machines.cli(&format!(
            "kv --admin {admin} --token-file {} user ls --json",
            token.display()
        ))?;
        ensure!(listed.trim() == r#"["ops","root"]"#, "{listed}");
        let read = curl("https://10.0.0.100:2390/v1/kv/app/password").args(["--insecure"]);
        ensure!(read.response()?.0 == 401, "a client has opened the store");
        Ok(())
    })
}

#[test]
fn restored_store_is_closed_and_keeps_its_ca_and_users() -> anyhow::Result<()> {
    by_default().members(1).on_machines(|machines| {
        let user = add_user(machines, "app")?;
        etcdctl(&user, "put colour red")?;
        let backup = machines.scratch().join("backup").display().to_string();
        machines.cli(&format!("backup {backup}"))?;
        for flags in [&[][..], &["--restore-without-config"]] {
            machines.start_restored(1, &[&[&*backup], flags].concat())?;
            machines.await_whole()?;
            ensure!(etcdctl(&user, "get colour")?.contains("red"));
            ensure!(curl("http://10.0.0.1:2391/v1/kv/colour").response()?.0 == 403);
        }
        Ok(())
    })
}

#[test]
fn stranger_who_enables_users_in_an_open_store_does_not_lock_out_the_admin_token() -> anyhow::Result<()> {
    Setup::kv().members(1).on_machines(|machines| {
        ensure!(
            add_user(machines, "app").is_err(),
            "it has locked the other clients out"
        );
        for words in [
            "put colour red",
            "user add root:stolen",
            "user grant-role root root",
            "auth enable",
        ] {
            etcdctl("export ETCDCTL_ENDPOINTS=10.0.0.1:2391", words)?;
        }
        ensure!(curl("http://10.0.0.1:2391/v1/kv/colour").response()?.0 == 401);
        ensure!(machines.cli("kv get colour")? == "red");
        Ok(())
    })
}
