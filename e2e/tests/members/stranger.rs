//! A host without any credential learns nothing that the clients of default groups have stored, and changes nothing.

use std::process::Command;

use admin_client::endpoints;
use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::{Setup, Site as _, curl, eventually};
use serde_json::json;

/// Stands in each secret. The stranger knows the names that lack it.
const MARKER: &str = "5ec2e7";
/// The member, the witness and the edge cache.
const MACHINES: [usize; 3] = [1, 3, 4];

/// As in etcd, its response has the status 200, and holds the refusal.
const WATCH: &str = "/v3/watch";

/// A valid request for all keys, or for a change.
fn body_for(path: &str) -> serde_json::Value {
    match path {
        WATCH => json!({"create_request": {"key": "AA==", "range_end": "AA==", "start_revision": 1}}),
        "/v3/kv/range" | "/v3/kv/deleterange" => json!({"key": "AA==", "range_end": "AA=="}),
        "/v3/kv/put" => json!({"key": "AA=="}),
        "/v3/auth/user/add" => json!({"name": "root", "password": "long-enough"}),
        _ => json!({}),
    }
}

/// Sends each request over HTTP and HTTPS. Fails if a response has the marker, or a change is accepted.
fn try_paths(port: u16, machines: &[usize], paths: &[(&str, String)]) -> anyhow::Result<()> {
    for (host, scheme) in machines
        .iter()
        .flat_map(|number| ["http", "https"].map(|scheme| (address(*number), scheme)))
    {
        for (method, path) in paths {
            let request =
                curl(format!("{scheme}://{host}:{port}{path}")).args(["--insecure", "-m", "5", "-X", method]);
            let request = if *method == "GET" {
                request
            } else {
                request.post(&body_for(path).to_string())
            };
            let (status, body) = match request.response() {
                // curl's timeout: a stream that stays open may have sent something.
                Err(error) if format!("{error:#}").contains("(28)") => return Err(error),
                // A closed port tells nothing.
                response => response.unwrap_or_default(),
            };
            // etcd's gateway encodes what it returns, so the marker would not show.
            ensure!(
                !body.contains(MARKER) && !body.contains("create_revision"),
                "{request:?}: {body}"
            );
            ensure!(
                *method == "GET" || path == WATCH || !(200..300).contains(&status),
                "{request:?}: {status}"
            );
        }
    }
    Ok(())
}

/// Tries every route of the admin ports. `name` fills each parameter.
fn try_admin_ports(machines: &Machines, numbers: &[usize], name: &str) -> anyhow::Result<()> {
    let (port, relayed) = (machines.admin_address(1)?.port(), machines.admin_address(2)?);
    let paths = endpoints::ALL.iter().map(|route| {
        let segments = route
            .path
            .split('/')
            .map(|segment| if segment.starts_with('{') { name } else { segment });
        let method = ["POST", "PUT", "DELETE"]
            .into_iter()
            .find(|method| method.eq_ignore_ascii_case(&format!("{:?}", route.method)));
        (method.unwrap_or("GET"), Vec::from_iter(segments).join("/"))
    });
    let through = ["", "v1/status", "v1/files"].map(|path| ("GET", format!("/v1/members/{relayed}/{path}")));
    ensure!(
        curl(format!("http://10.0.0.1:{port}/")).text()?.contains("leads"),
        "the stranger reaches no port"
    );
    try_paths(port, numbers, &Vec::from_iter(paths.chain(through)))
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
        try_admin_ports(machines, &MACHINES, "known")?;
        let reads = [
            "/v1/kv?prefix=",
            "/v1/kv/known",
            "/v1/kv/known?consistent=false",
            "/v1/journal/known",
            "/v1/outbox",
            "/metrics",
            "/health",
        ];
        let posts = [
            "kv/range",
            "kv/put",
            "kv/deleterange",
            "watch",
            "auth/user/list",
            "auth/user/add",
            "auth/disable",
            "maintenance/snapshot",
        ];
        let mut paths = Vec::from(reads.map(|path| ("GET", path.to_owned())));
        paths.extend(posts.map(|path| ("POST", format!("/v3/{path}"))));
        paths.extend(["PUT", "DELETE"].map(|method| (method, "/v1/kv/known?consistent=false".to_owned())));
        try_paths(2390, &[1, 2, 4], &paths)?;
        try_paths(2391, &MACHINES, &paths)?;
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
        try_admin_ports(machines, &MACHINES, "backup/known")?;
        let names = ["", "backup/", "backup/known", "phones.csv", "phone.j2", "phone"];
        let mut paths = Vec::from(names.map(|name| ("GET", format!("/{name}"))));
        paths.push(("PUT", "/backup/other".to_owned()));
        try_paths(80, &MACHINES, &paths)?;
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
        try_admin_ports(machines, &[1, 3], "known")?;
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
