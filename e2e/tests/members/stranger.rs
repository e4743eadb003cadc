//! A host without any credential learns nothing that the clients of default groups have stored, and changes nothing.

use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::stranger::{MARKER, try_admin_ports, try_paths, try_store};
use e2e::{Setup, Site as _, curl, eventually};
use serde_json::json;

/// The member, the witness and the edge cache.
const MACHINES: [usize; 3] = [1, 3, 4];

fn at(port: u16, numbers: &[usize]) -> Vec<String> {
    numbers
        .iter()
        .map(|number| format!("{}:{port}", address(*number)))
        .collect()
}

/// Takes a backup with the default options, and searches its bytes. It must restore with the secret, and only with that.
fn try_archive(machines: &Machines, to_file: bool) -> anyhow::Result<()> {
    let (place, secret) = (
        machines.scratch().join(format!("backup-{to_file}")),
        machines.secret_file()?,
    );
    let named = format!("{}{}", if to_file { "" } else { "--archive " }, place.display());
    let (_, said) = machines.cli_outcome(&format!("backup --service {} {named}", machines.service()))?;
    ensure!(said.contains("keep a copy of the secret"), "{said}");
    let found = Command::new("grep").args(["-rla", MARKER]).arg(&place).output()?;
    ensure!(found.status.code() == Some(1), "{found:?}");
    let check = |key: &str| {
        let line = format!("restore --check {named} {key}");
        anyhow::Ok(
            Command::new(e2e::program::agent()?)
                .args(line.split_whitespace())
                .output()?,
        )
    };
    let (without, with) = (check("")?, check(&format!("--archive-key {}", secret.display()))?);
    ensure!(
        String::from_utf8_lossy(&without.stderr).contains("--archive-key"),
        "{without:?}"
    );
    ensure!(with.status.success(), "{with:?}");
    Ok(())
}

#[test]
fn stranger_gets_no_key_value_or_password_from_a_default_store() -> anyhow::Result<()> {
    let setup = Setup::kv().options(json!({"access": null})).witness().cache();
    setup.on_machines(|machines| {
        let ca = machines.scratch().join("ca.pem");
        for words in [
            "set known value-@",
            "set key-@ x",
            "append journal-@ entry-@",
            "append known entry-@",
        ] {
            machines.cli(&format!("kv {} --blocking", words.replace('@', MARKER)))?;
        }
        machines.cli(&format!("kv user add user-{MARKER} --save-ca {}", ca.display()))?;
        let before = machines.cli("kv range")?;
        eventually("the edge cache has the keys", DEADLINE, || {
            ensure!(machines.at(4).cli("kv range --local")?.contains(MARKER));
            Ok(())
        })?;
        try_admin_ports(&at(9411, &MACHINES), "known")?;
        try_store(&[at(2390, &[1, 2, 4]), at(2391, &MACHINES)].concat())?;
        ensure!(machines.cli("kv range")? == before);
        try_archive(machines, false)?;
        try_archive(machines, true)
    })
}

#[test]
fn stranger_gets_no_upload_table_or_device_from_a_boot_server() -> anyhow::Result<()> {
    let options = json!({
        "http": {"listen": "0.0.0.0:80", "listDirectories": true},
        "uploads": [{"prefix": "backup/", "from": ["10.0.0.2/32"]}],
        "names": [{"pattern": "^phone$", "to": ["phone.j2"], "template": {"tables": ["phones.csv"]}}],
    });
    let setup = Setup::tftp().options(options).virtual_ip().witness().cache();
    setup.on_machines(|machines| {
        machines.put(
            1,
            "phones.csv",
            format!("mac,password\n525400000001,{MARKER}\n").as_bytes(),
        )?;
        machines.put(1, "phone.j2", format!("{{# {MARKER} #}}").as_bytes())?;
        machines.cli(&format!("devices set device-{MARKER} --mac 525400000001"))?;
        for name in ["known".to_owned(), format!("switch-{MARKER}")] {
            let upload = curl(format!("http://10.0.0.100/backup/{name}")).put(MARKER).on(2);
            ensure!(upload.response()?.0 == 201);
        }
        ensure!(curl("tftp://10.0.0.100/backup/known").on(2).text()? == MARKER);
        machines.put(1, "public", b"public")?;
        machines.await_served(4, "public", b"public")?;
        let before = machines.cli("files ls")?;
        try_admin_ports(&at(9401, &MACHINES), "backup/known")?;
        let names = ["", "backup/", "backup/known", "phones.csv", "phone.j2", "phone"];
        let mut paths = Vec::from(names.map(|name| ("GET", format!("/{name}"))));
        paths.push(("PUT", "/backup/other".to_owned()));
        try_paths(&at(80, &MACHINES), &paths)?;
        for (host, name) in ["10.0.0.100", "10.0.0.4"]
            .into_iter()
            .flat_map(|host| names.map(|name| (host, name)))
        {
            let content = curl(format!("tftp://{host}/{name}")).text().unwrap_or_default();
            ensure!(!content.contains(MARKER), "{name} at {host}");
        }
        ensure!(machines.cli("files ls")? == before);
        try_archive(machines, false)
    })
}

#[test]
fn stranger_gets_no_topic_or_ban_from_the_admin_port_of_a_hub() -> anyhow::Result<()> {
    Setup::adc().witness().on_machines(|machines| {
        machines.cli(&format!("adc topic topic-{MARKER}"))?;
        machines.cli(&format!("adc ban nick-{MARKER} reason-{MARKER}"))?;
        ensure!(
            machines.admin_request(1, "/")?.text()?.contains("topic-")
                || machines.admin_request(2, "/")?.text()?.contains("topic-")
        );
        try_admin_ports(&at(9421, &[1, 3]), "known")?;
        try_archive(machines, false)
    })
}

#[test]
fn boot_server_neither_asks_for_a_password_nor_takes_one_over_plain_http() -> anyhow::Result<()> {
    let options = json!({
        "http": {"listen": "0.0.0.0:80", "passwordsNeedTls": true},
        "usersFile": "/var/lib/quorate/users",
        "names": [{"pattern": "^phone$", "users": ["*"]}],
    });
    Setup::tftp()
        .members(1)
        .options(options)
        .on_idle_machines(|machines| {
            machines.write_file(1, "users", "ann:a\n")?;
            machines.start_configured(1)?;
            machines.await_whole()?;
            machines.put(1, "phone", MARKER.as_bytes())?;
            ensure!(curl("http://ann:a@127.0.0.1/phone").on(1).text()? == MARKER);
            for url in ["http://10.0.0.1/phone", "http://ann:a@10.0.0.1/phone"] {
                let (status, why) = curl(url).response()?;
                ensure!(status == 403 && why.contains("needs HTTPS"), "{status} {why}");
            }
            Ok(())
        })
}
