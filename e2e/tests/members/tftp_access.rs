//! If the access rules deny a client a file, it cannot get that file by any other route.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use e2e::curl::Curl;
use e2e::{Group, Setup, Site as _, curl};
use operator_api::admin::FILTERED_HEADER;
use serde_json::json;

/// Prepares a request to the admin port, without a token.
fn admin(group: &Group, path: &str) -> Curl {
    curl(format!("http://127.0.0.1:{}{path}", group.admin_port(0)))
}

fn one_member(options: serde_json::Value) -> anyhow::Result<Group> {
    Setup::tftp().members(1).options(options).local()
}

#[test]
fn write_only_upload_is_read_with_the_token_alone() -> anyhow::Result<()> {
    let group = one_member(json!({
        "uploads": [{"prefix": "backup/", "writeOnly": true}],
        "names": [
            {"pattern": "^menu$", "template": {"tables": ["backup/switch"]}},
            {"pattern": "^backup/.*", "to": ["$0", "open"]},
        ],
    }))?;
    let switch = group.http("backup/switch");
    assert_eq!(switch.clone().put("\"password\"").response()?.0, 201);
    assert_eq!(switch.response()?.0, 403);
    assert_eq!(group.download("backup/switch", &[])?.refusal()?.0, 2);
    group.put("menu", b"{{ switch }}")?;
    assert_eq!(
        group.http("menu").response()?,
        (500, "a template cannot use a write-only file\n".to_owned())
    );
    group.put("open", b"for all")?;
    assert_eq!(switch.response()?, (200, "for all".to_owned()));
    for request in [group.http(""), admin(&group, "/"), admin(&group, "/v1/files")] {
        let (status, body) = request.response()?;
        assert!(status == 200 && !body.contains("backup/"), "{request:?}: {body}");
    }
    assert_eq!(admin(&group, "/v1/files/backup/switch").response()?.0, 401);
    assert_eq!(group.get("backup/switch")?, b"\"password\"");
    Ok(())
}

#[test]
fn phone_gets_only_its_own_file_and_only_with_its_password() -> anyhow::Result<()> {
    let users = tempfile::NamedTempFile::new()?;
    std::fs::write(users.path(), "aa:secret-a\nbb:secret-b\n")?;
    let group = one_member(json!({
        "usersFile": users.path(),
        "uploads": [{"prefix": "phones/"}],
        "names": [{"pattern": "^phones/(?<mac>[^.]+)", "users": ["$mac"]}],
    }))?;
    for name in ["phones/aa.cfg", "phones/bb.cfg", "open"] {
        group.put(name, b"content")?;
    }
    let status = |name, user| anyhow::Ok(group.http(name).args(["-u", user]).response()?.0);
    // With `--anyauth`, curl sends its password only after a challenge, as most phones do.
    let challenged = ["--anyauth", "-u", "AA:secret-a"];
    assert_eq!(
        group.http("phones/aa.cfg").args(challenged).response()?,
        (200, "content".to_owned())
    );
    assert_eq!(status("phones/aa.cfg", "aa:secret-b")?, 401);
    assert_eq!(status("phones/aa.cfg", "bb:secret-b")?, 403);
    assert_eq!(status("open", "aa:secret-wrong")?, 200);
    let listing = group.http("phones/").args(challenged).text()?;
    assert!(
        listing.contains("aa.cfg") && !listing.contains("bb.cfg"),
        "{listing}"
    );

    let upload = group.http("phones/aa.log").put("log");
    assert_eq!(upload.response()?.0, 401);
    assert_eq!(upload.args(challenged).response()?.0, 201);
    assert_eq!(group.download("phones/aa.cfg", &[])?.refusal()?.0, 2);
    assert_eq!(admin(&group, "/v1/files/phones/aa.cfg").response()?.0, 401);

    std::fs::write(users.path(), "aa:secret-new\n")?;
    e2e::eventually("the password has changed", e2e::clock::DEADLINE, || {
        anyhow::ensure!(status("phones/aa.cfg", "aa:secret-new")? == 200);
        Ok(())
    })?;
    assert_eq!(status("phones/aa.cfg", "aa:secret-a")?, 401);
    let log = std::fs::read_to_string(group.member_dir("tftp-0").join("log"))?;
    assert!(log.contains("the password is wrong"), "{log}");
    for shown in [
        log,
        admin(&group, "/v1/status").text()?,
        group.cli("config show")?,
    ] {
        assert!(!shown.contains("secret-"), "{shown}");
    }
    Ok(())
}

#[test]
fn index_file_stands_for_its_directory_under_the_same_rules() -> anyhow::Result<()> {
    let group = one_member(json!({"names": [
        {"pattern": "^hidden/index", "refuse": true},
        {"pattern": "^menus/.*", "to": ["$0", "menus/default"]},
    ]}))?;
    for name in [
        "index.html",
        "site/index.html",
        "hidden/index.html",
        "menus/default",
    ] {
        group.put(name, name.as_bytes())?;
    }
    let get = |name| group.http(name).response();
    assert_eq!(get("")?, (200, "index.html".to_owned()));
    assert_eq!(get("site/")?, (200, "site/index.html".to_owned()));
    assert_eq!((get("site")?.0, get("hidden/")?.0), (301, 404));
    assert!(group.http("site/").args(["-I"]).text()?.contains("text/html"));
    assert!(get("menus/")?.1.contains("href=\"./default\""));
    Ok(())
}

#[test]
fn admin_port_applies_the_rules_to_the_callers_address() -> anyhow::Result<()> {
    let rule = json!({"pattern": "^keys/", "from": ["127.0.0.1/32"], "refuse": true});
    let group = one_member(json!({"names": [rule]}))?;
    // More than one page of the list.
    let root = group.scratch().join("root");
    std::fs::create_dir_all(root.join("keys"))?;
    for name in (0..260)
        .map(|number| format!("keys/{number}"))
        .chain(["open".to_owned()])
    {
        std::fs::write(root.join(name), "bytes")?;
    }
    group.import(&root)?;
    for (path, status) in [
        ("/v1/files/open", 200),
        ("/v1/files/absent", 404),
        ("/v1/files/keys/1", 401),
        ("/v1/files/keys%5C1", 401),
        ("/v1/files/keys/absent", 401),
        ("/v1/names?name=keys/1&from=127.0.0.1", 200),
        ("/v1/names?name=keys/1&from=127.0.0.2", 401),
    ] {
        let (seen, body) = admin(&group, path).response()?;
        assert!(seen == status && !body.contains("keys"), "{path}: {seen} {body}");
    }
    let other = |path| admin(&group, path).args(["--interface", "127.0.0.2"]);
    assert_eq!(other("/v1/files/keys/1").response()?, (200, "bytes".to_owned()));
    for (list, length) in [(admin(&group, "/v1/files"), 1), (other("/v1/files"), 261)] {
        assert_eq!(list.json()?.as_array().map(Vec::len), Some(length));
    }
    let mut export = Command::new(e2e::program::agent()?);
    export.args(["files", "--admin", &group.admin_address(1)?.to_string(), "export"]);
    let said = export.arg(group.scratch().join("out")).output()?.stderr;
    assert!(String::from_utf8(said)?.contains("nothing is exported"));
    Ok(())
}

#[test]
fn reads_without_a_token_stay_complete_while_the_configuration_changes() -> anyhow::Result<()> {
    // More than one page of the list.
    const FILES: usize = 600;
    let group = one_member(json!({}))?;
    let root = group.scratch().join("root");
    std::fs::create_dir(&root)?;
    for number in 0..FILES {
        std::fs::write(root.join(number.to_string()), "bytes")?;
    }
    group.import(&root)?;
    let address = group.admin_address(1)?;
    let is_over = AtomicBool::new(false);
    let read = async || {
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let get = async |path| {
            let response = client.get(format!("http://{address}{path}")).send().await;
            let response = response.unwrap().error_for_status().unwrap();
            assert!(!response.headers().contains_key(FILTERED_HEADER));
            response.text().await.unwrap()
        };
        while !is_over.load(Ordering::Relaxed) {
            assert_eq!(get("/v1/files").await.matches("\"path\"").count(), FILES);
            assert_eq!(get("/v1/files/7").await, "bytes");
        }
    };
    let runtime = tokio::runtime::Runtime::new()?;
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| runtime.block_on(read()));
        }
        let applied = (0..20).try_for_each(|round| {
            let next = json!({"service": {"kind": "tftp", "uploads": [{"prefix": format!("{round}/")}]}});
            group.cli_with_file("config apply --yes", &next).map(drop)
        });
        is_over.store(true, Ordering::Relaxed);
        applied
    })
}
