//! If the access rules deny a client a file, it cannot get that file by any other route.

use e2e::curl::Curl;
use e2e::{Group, Setup, Site as _, curl};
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
    let (status, listing) = group.http("").response()?;
    assert!(status == 200 && !listing.contains("backup/"), "{listing}");
    assert_eq!(admin(&group, "/v1/files/backup/switch").response()?.0, 401);
    assert_eq!(group.get("backup/switch")?, b"\"password\"");
    Ok(())
}

#[test]
fn upload_is_read_only_from_its_senders_address_unless_its_rule_is_public() -> anyhow::Result<()> {
    let rules = json!([{"prefix": "backup/"}, {"prefix": "shared/", "public": true}]);
    let group = Setup::tftp().options(json!({"uploads": rules})).local()?;
    let file = group.scratch().join("file");
    std::fs::write(&file, "password")?;
    group.put("backup/readme", b"password")?;
    let tftp = |name: &str| curl(format!("tftp://127.0.0.1:{}/{name}", group.tftp_port()));
    let from_other = |request: Curl| {
        request
            .args(["--interface", "127.0.0.2"])
            .text()
            .unwrap_or_default()
    };
    for name in ["backup/tftp", "shared/tftp"] {
        tftp(name).args(["-T".as_ref(), file.as_os_str()]).text()?;
    }
    for name in ["backup/http", "shared/http"] {
        assert_eq!(group.http(name).put("password").response()?.0, 201);
    }
    group.cli("files rm backup/http")?;
    group.cli("files undelete --prefix backup/")?;
    for name in [
        "backup/tftp",
        "backup/http",
        "backup/readme",
        "shared/tftp",
        "shared/http",
    ] {
        let is_public = name.starts_with("shared/") || name == "backup/readme";
        assert_eq!(tftp(name).text()?, "password", "{name}");
        for request in [tftp(name), group.http(name)] {
            assert_eq!(from_other(request) == "password", is_public, "{name}");
        }
    }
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
