//! If the access rules deny a client a file, it cannot get that file by any other route.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use e2e::raw::RawClient;
use e2e::{Group, GroupOptions};
use operator_api::admin::FILTERED_HEADER;
use serde_json::json;

/// The status and the body of a request without a token.
fn curl(port: u16, path: &str, arguments: &[&str]) -> (u16, String) {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-w", "%{http_code}"]).args(arguments);
    let output = curl.arg(format!("http://127.0.0.1:{port}{path}")).output();
    let text = String::from_utf8_lossy(&output.expect("curl runs").stdout).into_owned();
    let (body, status) = text.split_at(text.len() - 3);
    (status.parse().expect("curl prints the status"), body.to_owned())
}

fn one_member(options: serde_json::Value) -> anyhow::Result<Group> {
    Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(options),
        ..GroupOptions::default()
    })
}

#[test]
fn write_only_upload_is_read_with_the_token_alone() {
    let group = one_member(json!({
        "uploads": [{"prefix": "backup/", "writeOnly": true}],
        "names": [
            {"pattern": "^menu$", "template": {"tables": ["backup/switch"]}},
            {"pattern": "^backup/.*", "to": ["$0", "open"]},
        ],
    }))
    .unwrap();
    let (http, admin) = (group.tftp_port(), group.admin_port(0));
    let upload = ["-X", "PUT", "-d", "\"password\""];
    assert_eq!(curl(http, "/backup/switch", &upload).0, 201);
    assert_eq!(curl(http, "/backup/switch", &[]).0, 403);
    let mut client = RawClient::connect(http).unwrap();
    let refused = client.download_as("backup/switch", "octet", &[], |_| Ok(()));
    assert_eq!(refused.unwrap().refusal().unwrap().0, 2);
    group.put("menu", b"{{ switch }}").unwrap();
    assert_eq!(
        curl(http, "/menu", &[]),
        (500, "a template cannot use a write-only file\n".to_owned())
    );
    group.put("open", b"for all").unwrap();
    assert_eq!(curl(http, "/backup/switch", &[]), (200, "for all".to_owned()));
    for (port, path) in [(http, "/"), (admin, "/"), (admin, "/v1/files")] {
        let (status, body) = curl(port, path, &[]);
        assert!(status == 200 && !body.contains("backup/"), "{path}: {body}");
    }
    assert_eq!(curl(admin, "/v1/files/backup/switch", &[]).0, 401);
    assert_eq!(group.get("backup/switch").unwrap(), b"\"password\"");
}

#[test]
fn phone_gets_only_its_own_file_and_only_with_its_password() {
    let users = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(users.path(), "aa:secret-a\nbb:secret-b\n").unwrap();
    let group = one_member(json!({
        "usersFile": users.path(),
        "uploads": [{"prefix": "phones/"}],
        "names": [{"pattern": "^phones/(?<mac>[^.]+)", "users": ["$mac"]}],
    }))
    .unwrap();
    for name in ["phones/aa.cfg", "phones/bb.cfg", "open"] {
        group.put(name, b"content").unwrap();
    }
    let (http, admin) = (group.tftp_port(), group.admin_port(0));
    let status = |path, user| curl(http, path, &["-u", user]).0;
    // With `--anyauth`, curl sends its password only after a challenge, as most phones do.
    let challenged = ["--anyauth", "-u", "AA:secret-a"];
    assert_eq!(
        curl(http, "/phones/aa.cfg", &challenged),
        (200, "content".to_owned())
    );
    assert_eq!(status("/phones/aa.cfg", "aa:secret-b"), 401);
    assert_eq!(status("/phones/aa.cfg", "bb:secret-b"), 403);
    assert_eq!(status("/open", "aa:secret-wrong"), 200);
    let listing = curl(http, "/phones/", &challenged).1;
    assert!(
        listing.contains("aa.cfg") && !listing.contains("bb.cfg"),
        "{listing}"
    );

    let upload = ["-X", "PUT", "-d", "log"];
    assert_eq!(curl(http, "/phones/aa.log", &upload).0, 401);
    assert_eq!(
        curl(http, "/phones/aa.log", &[&upload[..], &challenged].concat()).0,
        201
    );
    let mut client = RawClient::connect(http).unwrap();
    let refused = client.download_as("phones/aa.cfg", "octet", &[], |_| Ok(()));
    assert_eq!(refused.unwrap().refusal().unwrap().0, 2);
    assert_eq!(curl(admin, "/v1/files/phones/aa.cfg", &[]).0, 401);

    std::fs::write(users.path(), "aa:secret-new\n").unwrap();
    e2e::eventually("the password has changed", e2e::clock::DEADLINE, || {
        anyhow::ensure!(status("/phones/aa.cfg", "aa:secret-new") == 200);
        Ok(())
    })
    .unwrap();
    assert_eq!(status("/phones/aa.cfg", "aa:secret-a"), 401);
    let log = std::fs::read_to_string(group.member_dir("tftp-0").join("log")).unwrap();
    assert!(log.contains("the password is wrong"), "{log}");
    for shown in [
        log,
        curl(admin, "/v1/status", &[]).1,
        group.succeed(&["config", "show"]).unwrap(),
    ] {
        assert!(!shown.contains("secret-"), "{shown}");
    }
}

#[test]
fn index_file_stands_for_its_directory_under_the_same_rules() {
    let group = one_member(json!({"names": [
        {"pattern": "^hidden/index", "refuse": true},
        {"pattern": "^menus/.*", "to": ["$0", "menus/default"]},
    ]}))
    .unwrap();
    for name in [
        "index.html",
        "site/index.html",
        "hidden/index.html",
        "menus/default",
    ] {
        group.put(name, name.as_bytes()).unwrap();
    }
    let get = |path| curl(group.tftp_port(), path, &[]);
    assert_eq!(get("/"), (200, "index.html".to_owned()));
    assert_eq!(get("/site/"), (200, "site/index.html".to_owned()));
    assert_eq!((get("/site").0, get("/hidden/").0), (301, 404));
    assert!(curl(group.tftp_port(), "/site/", &["-I"]).1.contains("text/html"));
    assert!(get("/menus/").1.contains("href=\"./default\""));
}

#[test]
fn admin_port_applies_the_rules_to_the_callers_address() {
    let rule = json!({"pattern": "^keys/", "from": ["127.0.0.1/32"], "refuse": true});
    let group = one_member(json!({"names": [rule]})).unwrap();
    // More than one page of the list.
    let root = group.scratch().join("root");
    std::fs::create_dir_all(root.join("keys")).unwrap();
    for name in (0..260)
        .map(|number| format!("keys/{number}"))
        .chain(["open".to_owned()])
    {
        std::fs::write(root.join(name), "bytes").unwrap();
    }
    group
        .succeed(&["files", "import", root.to_str().unwrap()])
        .unwrap();
    let (admin, other) = (group.admin_port(0), ["--interface", "127.0.0.2"]);
    for (path, status) in [
        ("/v1/files/open", 200),
        ("/v1/files/absent", 404),
        ("/v1/files/keys/1", 401),
        ("/v1/files/keys%5C1", 401),
        ("/v1/files/keys/absent", 401),
        ("/v1/names?name=keys/1&from=127.0.0.1", 200),
        ("/v1/names?name=keys/1&from=127.0.0.2", 401),
    ] {
        let (seen, body) = curl(admin, path, &[]);
        assert!(seen == status && !body.contains("keys"), "{path}: {seen} {body}");
    }
    assert_eq!(curl(admin, "/v1/files/keys/1", &other), (200, "bytes".to_owned()));
    let listed = |arguments| {
        let list = curl(admin, "/v1/files", arguments).1;
        serde_json::from_str::<Vec<serde_json::Value>>(&list)
            .unwrap()
            .len()
    };
    assert_eq!((listed(&[]), listed(&other)), (1, 261));
    let mut export = Command::new(e2e::program::agent().unwrap());
    export.args(["files", "--admin", &format!("127.0.0.1:{admin}"), "export"]);
    let said = export.arg(group.scratch().join("out")).output().unwrap().stderr;
    assert!(String::from_utf8(said).unwrap().contains("nothing is exported"));
}

#[test]
fn reads_without_a_token_stay_complete_while_the_configuration_changes() {
    // More than one page of the list.
    const FILES: usize = 600;
    let group = one_member(json!({})).unwrap();
    let (root, options) = (group.scratch().join("root"), group.scratch().join("next.json"));
    std::fs::create_dir(&root).unwrap();
    for number in 0..FILES {
        std::fs::write(root.join(number.to_string()), "bytes").unwrap();
    }
    group
        .succeed(&["files", "import", root.to_str().unwrap()])
        .unwrap();
    let address = format!("127.0.0.1:{}", group.admin_port(0));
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
    let runtime = tokio::runtime::Runtime::new().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| runtime.block_on(read()));
        }
        let applied = (0..20).try_for_each(|round| {
            let next = json!({"service": {"kind": "tftp", "uploads": [{"prefix": format!("{round}/")}]}});
            std::fs::write(&options, next.to_string())?;
            let apply = ["config", "apply", "--yes", &options.display().to_string()];
            group.succeed(&apply).map(drop)
        });
        is_over.store(true, Ordering::Relaxed);
        applied.unwrap();
    });
}
