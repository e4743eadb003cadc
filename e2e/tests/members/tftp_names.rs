//! No client can name anything outside the store.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use anyhow::Context as _;
use e2e::scenario::serve;
use e2e::{Group, GroupOptions, Setup, Site as _, curl};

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

#[test]
fn etc_passwd_is_not_served_by_any_spelling() -> anyhow::Result<()> {
    let group = Group::start()?;
    serve(&group, "served.bin", 1, 1000)?;
    for mode in ["octet", "netascii"] {
        for name in SPELLINGS {
            let outcome = group.raw_client()?.download_as(name, mode, &[], |_| Ok(()))?;
            let (code, message) = outcome
                .refusal()
                .with_context(|| format!("{name:?} in {mode} mode"))?;
            // RFC 1350 section 5: 1 is "File not found", 2 "Access violation". U-Boot retries forever on other codes.
            assert!(matches!(code, 1 | 2), "{name:?}: code {code}, {message}");
            assert!(!message.contains("root:"), "{name:?}: {message}");
            assert!(
                !name.starts_with("../") || message.contains("above the top"),
                "{name:?}: {message}"
            );
        }
    }
    Ok(())
}

#[test]
fn agents_own_files_are_not_served() -> anyhow::Result<()> {
    let group = Group::start()?;
    serve(&group, "served.bin", 2, 1000)?;
    let dir = group.dir();
    let mut names = vec![
        dir.join("group.json"),
        dir.join("token"),
        std::env::current_exe()?,
    ];
    for entry in std::fs::read_dir(&dir)? {
        names.push(entry?.path());
    }
    for path in names {
        for name in [path.as_os_str(), path.file_name().unwrap()] {
            group.download(name.to_str().unwrap(), &[])?.refusal()?;
        }
    }
    Ok(())
}

#[test]
fn directory_is_served_as_people_fill_it() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let place = |name: &str| root.path().join(name);
    // As in Debian's netboot tree, where the boot loader is behind a link.
    std::fs::create_dir_all(place("installer/amd64"))?;
    std::fs::write(place("installer/amd64/pxelinux.0"), "loader")?;
    std::os::unix::fs::symlink("installer/amd64/pxelinux.0", place("pxelinux.0"))?;
    std::os::unix::fs::symlink("/etc/passwd", place("passwd"))?;
    std::os::unix::fs::symlink("/etc", place("etc"))?;
    // Files with names that no client can request must not prevent the import of the others.
    std::fs::write(place("tab\tx"), "odd")?;
    std::fs::write(root.path().join(OsStr::from_bytes(b"netboot.kpxe\xff")), "odd")?;
    let options = GroupOptions {
        tftp_root: Some(root.path().to_owned()),
        ..GroupOptions::default()
    };
    let group = Group::start_with(options)?;
    group.await_value("pxelinux.0", "loader")?;
    for name in ["passwd", "etc/passwd", "tabx"] {
        group.download(name, &[])?.refusal()?;
    }
    Ok(())
}

#[test]
fn trees_are_imported_listed_exported_and_removed_by_prefix() -> anyhow::Result<()> {
    let group = Setup::tftp().members(1).local()?;
    let (root, out) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let latin1 = OsStr::from_bytes(b"caf\xe9");
    std::fs::write(root.path().join(latin1), "coffee")?;
    group.cli(&format!("files import {} --prefix a/b", root.path().display()))?;
    for name in ["a", "x", "y"] {
        group.put(name, b"other")?;
    }
    for protocol in ["tftp", "http"] {
        let url = group.url(protocol, "a/c/../b/caf%E9");
        assert_eq!(curl(&url).args(["--path-as-is"]).text()?, "coffee", "{url}");
    }
    let listed = group.cli("files ls --prefix a/")?;
    assert_eq!(listed.lines().count(), 2, "{listed}");
    assert!(listed.contains(r"a/b/caf\xe9"), "{listed}");

    group.cli_refuses(
        &format!("files export {}", out.path().display()),
        "`files get`: a",
    )?;
    assert!(out.path().join("a/b").join(latin1).is_file() && out.path().join("y").is_file());

    group.cli("files rm --prefix a/")?;
    group.cli_says("files rm x absent y", 0, "there is no file absent")?;
    let listed = group.cli("files ls")?;
    let names = listed.lines().filter_map(|line| line.split(' ').next());
    assert_eq!(Vec::from_iter(names), ["NAME", "a"]);
    Ok(())
}
