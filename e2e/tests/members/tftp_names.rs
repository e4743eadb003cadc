//! No client can name anything outside the store.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use e2e::raw::{RawClient, RawOutcome};
use e2e::scenario::serve;
use e2e::{Group, GroupOptions};

/// Path traversal spellings of `/etc/passwd` that have worked against other servers.
const SPELLINGS: &[&str] = &[
    "/etc/passwd",
    "etc/passwd",
    "//etc/passwd",
    "/etc//passwd",
    "/etc/./passwd",
    "./etc/passwd",
    "/./etc/passwd",
    "../etc/passwd",
    "/../etc/passwd",
    "../../../../../../../../../../../../etc/passwd",
    "/../../../../../../../../../../../../etc/passwd",
    "served/../../../../../../../../../../etc/passwd",
    "served.bin/../../../../../../../../../../etc/passwd",
    "....//....//....//....//etc/passwd",
    "..\\..\\..\\..\\..\\..\\etc\\passwd",
    "\\etc\\passwd",
    "C:\\etc\\passwd",
    "%2fetc%2fpasswd",
    "%2e%2e/%2e%2e/%2e%2e/%2e%2e/etc/passwd",
    "..%2f..%2f..%2f..%2fetc%2fpasswd",
    "..%c0%af..%c0%af..%c0%afetc/passwd",
    "file:///etc/passwd",
    "/ETC/PASSWD",
    "/etc/passwd ",
    "/etc/passwd/",
    "/etc/passwd/.",
    "~/../../etc/passwd",
    "/proc/self/root/etc/passwd",
    "/dev/fd/../../etc/passwd",
    "$HOME/../../etc/passwd",
    "|cat /etc/passwd",
];

fn ask(group: &Group, name: &str, mode: &str) -> anyhow::Result<RawOutcome> {
    RawClient::connect(group.tftp_port())?.download_as(name, mode, &[], |_| Ok(()))
}

#[test]
fn etc_passwd_is_not_served_by_any_spelling() {
    let group = Group::start().unwrap();
    serve(&group, "served.bin", 1, 1000).unwrap();
    for mode in ["octet", "netascii"] {
        for name in SPELLINGS {
            let (code, message) = ask(&group, name, mode)
                .unwrap()
                .refusal()
                .unwrap_or_else(|error| {
                    panic!("{name:?} in {mode} mode was served: {error:#}");
                });
            // RFC 1350 section 5: 1 is "File not found", 2 "Access violation". U-Boot retries forever on other codes.
            assert!(matches!(code, 1 | 2), "{name:?}: code {code}, {message}");
            assert!(!message.contains("root:"), "{name:?}: {message}");
            assert!(
                !name.starts_with("../") || message.contains("above the top"),
                "{name:?}: {message}"
            );
        }
    }
}

#[test]
fn agents_own_files_are_not_served() {
    let group = Group::start().unwrap();
    serve(&group, "served.bin", 2, 1000).unwrap();
    let dir = group.dir();
    let mut names = vec![
        dir.join("group.json"),
        dir.join("token"),
        std::env::current_exe().unwrap(),
    ];
    names.extend(
        std::fs::read_dir(&dir)
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    for name in names {
        ask(&group, name.to_str().unwrap(), "octet")
            .unwrap()
            .refusal()
            .unwrap();
        ask(&group, name.file_name().unwrap().to_str().unwrap(), "octet")
            .unwrap()
            .refusal()
            .unwrap();
    }
}

#[test]
fn directory_is_served_as_people_fill_it() {
    let root = tempfile::tempdir().unwrap();
    let place = |name: &str| root.path().join(name);
    // As in Debian's netboot tree, where the boot loader is behind a link.
    std::fs::create_dir_all(place("installer/amd64")).unwrap();
    std::fs::write(place("installer/amd64/pxelinux.0"), "loader").unwrap();
    std::os::unix::fs::symlink("installer/amd64/pxelinux.0", place("pxelinux.0")).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", place("passwd")).unwrap();
    std::os::unix::fs::symlink("/etc", place("etc")).unwrap();
    // Files with names that no client can request must not prevent the import of the others.
    std::fs::write(place("tab\tx"), "odd").unwrap();
    std::fs::write(root.path().join(OsStr::from_bytes(b"netboot.kpxe\xff")), "odd").unwrap();
    let options = GroupOptions {
        tftp_root: Some(root.path().to_owned()),
        ..GroupOptions::default()
    };
    let group = Group::start_with(options).unwrap();
    e2e::eventually("the directory is imported", e2e::clock::DEADLINE, || {
        anyhow::ensure!(ask(&group, "pxelinux.0", "octet")?.file()?.bytes == b"loader");
        Ok(())
    })
    .unwrap();
    for name in ["passwd", "etc/passwd", "tabx"] {
        ask(&group, name, "octet").unwrap().refusal().unwrap();
    }
}

#[test]
fn trees_are_imported_listed_exported_and_removed_by_prefix() {
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        ..GroupOptions::default()
    })
    .unwrap();
    let (root, out) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let latin1 = OsStr::from_bytes(b"caf\xe9");
    std::fs::write(root.path().join(latin1), "coffee").unwrap();
    let files = |arguments: &[&str]| group.succeed(&[&["files"], arguments].concat());
    files(&["import", root.path().to_str().unwrap(), "--prefix", "a/b"]).unwrap();
    for name in ["a", "x", "y"] {
        group.put(name, b"other").unwrap();
    }
    for protocol in ["tftp", "http"] {
        let url = format!("{protocol}://127.0.0.1:{}/a/c/../b/caf%E9", group.tftp_port());
        let mut curl = std::process::Command::new("curl");
        let output = curl.args(["-sS", "--path-as-is", &url]).output().unwrap();
        assert_eq!(output.stdout, b"coffee", "{url}");
    }
    let listed = files(&["ls", "--prefix", "a/"]).unwrap();
    assert_eq!(listed.lines().count(), 2, "{listed}");
    assert!(listed.contains(r"a/b/caf\xe9"), "{listed}");

    let error = files(&["export", out.path().to_str().unwrap()]).unwrap_err();
    assert!(format!("{error:#}").contains("`files get`: a"), "{error:#}");
    assert!(out.path().join("a/b").join(latin1).is_file() && out.path().join("y").is_file());

    files(&["rm", "--prefix", "a/"]).unwrap();
    files(&["rm", "x", "absent", "y"]).unwrap_err();
    let listed = files(&["ls"]).unwrap();
    let names = listed.lines().filter_map(|line| line.split(' ').next());
    assert_eq!(Vec::from_iter(names), ["NAME", "a"]);
}
