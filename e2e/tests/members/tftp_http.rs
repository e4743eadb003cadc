//! Every member of a TFTP group also serves its files over HTTP. A client that loses its member resumes the same file
//! at another one.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::data::{MIB, ensure_identical};
use e2e::process::Process;
use e2e::raw::RawClient;
use e2e::scenario::serve;
use e2e::{Group, GroupOptions};
use rustix::process::Signal;
use serde_json::json;

/// Versions of a file that clients read while it is replaced, unless `QUORATE_VERSIONS` is set.
const VERSIONS: u16 = 50;
/// Clients of each protocol that read it meanwhile, unless `QUORATE_READERS` is set.
const READERS: usize = 4;

fn curl(group: &Group, arguments: &[&str], name: &str) -> anyhow::Result<Output> {
    let mut command = Command::new("curl");
    command.arg("-sS").args(arguments);
    command.arg(format!("http://127.0.0.1:{}/{name}", group.tftp_port()));
    command.output().context("running curl")
}

/// Sends a request with these curl arguments, and returns the status and the body.
fn answer(group: &Group, arguments: &[&str], name: &str) -> anyhow::Result<String> {
    let arguments = [arguments, &["-w", "\n%{http_code}"]].concat();
    let output = curl(group, &arguments, name)?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout)?;
    let (body, status) = text.rsplit_once('\n').context("curl says the status")?;
    Ok(format!("{status} {body}"))
}

#[test]
fn download_resumes_the_same_file_when_all_members_die() {
    let group = Group::start().unwrap();
    let content = serve(&group, "disk.img", 1, 96 * MIB).unwrap();
    let file = group.scratch().join("disk.img");
    let resume = || {
        let mut command = Command::new("curl");
        command
            .args(["-sS", "-C", "-", "--limit-rate", "48M", "-o"])
            .arg(&file);
        command.arg(format!("http://127.0.0.1:{}/disk.img", group.tftp_port()));
        Process::start("curl", command, group.scratch().join("curl.output")).unwrap()
    };
    let arrived = || std::fs::metadata(&file).map_or(0, |file| file.len());
    let mut broken = resume();
    eventually("a third has arrived", DEADLINE, || {
        ensure!(arrived() > 32 * MIB as u64, "{} bytes", arrived());
        Ok(())
    })
    .unwrap();
    group.kill_all_members().unwrap();
    let status = broken.wait(DEADLINE).unwrap();
    assert!(!status.success(), "the download was over before its server died");
    let before = arrived();
    assert!(before < content.len() as u64);
    resume().succeed(DEADLINE).unwrap();
    ensure_identical(&file, &content).unwrap();
}

/// Restarts the only member of a group with a drain period of 30 s. `local` allows only 1 s.
fn start_patient_member(group: &Group) -> anyhow::Result<Process> {
    group.run_member("tftp-0", |config| config["drainSeconds"] = json!(30))
}

#[test]
fn running_download_comes_to_its_end_when_its_member_is_stopped() {
    let mut group = Group::start_with(GroupOptions {
        replicas: 1,
        ..GroupOptions::default()
    })
    .unwrap();
    let content = serve(&group, "linux", 1, 36 * MIB).unwrap();
    group.stop().unwrap();
    let mut member = start_patient_member(&group).unwrap();
    eventually("the member serves", DEADLINE, || {
        let answer = answer(&group, &["-I"], "linux")?;
        ensure!(answer.starts_with("200"), "{answer}");
        Ok(())
    })
    .unwrap();
    let file = group.scratch().join("linux");
    let mut command = Command::new("curl");
    command.args(["-sS", "--limit-rate", "12M", "-o"]).arg(&file);
    command.arg(format!("http://127.0.0.1:{}/linux", group.tftp_port()));
    let mut download = Process::start("curl", command, group.scratch().join("curl.output")).unwrap();
    eventually("the download runs", DEADLINE, || {
        let bytes = std::fs::metadata(&file).map_or(0, |file| file.len());
        ensure!(bytes > 0, "{bytes} bytes");
        Ok(())
    })
    .unwrap();
    member.signal(Signal::TERM).unwrap();
    download.succeed(DEADLINE).unwrap();
    ensure_identical(&file, &content).unwrap();
    member.succeed(DEADLINE).unwrap();
}

/// How often each client reads the file at least while it is replaced.
const READS_MIN: usize = 2;

/// A version of the file: its length and each of its bytes tell which one it is.
fn version(number: u16) -> Vec<u8> {
    vec![number.to_le_bytes()[0]; MIB + usize::from(number)]
}

fn is_whole(bytes: &[u8]) -> bool {
    let number = bytes.len().checked_sub(MIB).map(u16::try_from);
    number.is_some_and(|number| number.is_ok_and(|number| bytes == version(number)))
}

/// Reads the file until `ends`, and counts the readers that have read it often enough.
fn read_again_and_again(url: &str, ends: &AtomicBool, enough: &AtomicUsize) {
    let mut read = 0;
    while !ends.load(Ordering::Relaxed) {
        let output = Command::new("curl").args(["-sS", url]).output();
        let output = output.expect("curl runs");
        assert!(
            output.status.success(),
            "{url}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(
            is_whole(&output.stdout),
            "{url}: {} bytes of several versions",
            output.stdout.len()
        );
        read += 1;
        if read == READS_MIN {
            enough.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
fn each_reader_of_a_file_that_is_replaced_gets_one_version_whole() {
    let versions = e2e::setting("QUORATE_VERSIONS", VERSIONS).unwrap();
    let each = e2e::setting("QUORATE_READERS", READERS).unwrap();
    let group = Group::start().unwrap();
    group.put("menu", &version(0)).unwrap();
    group.all_ready().unwrap();
    let port = group.tftp_port();
    let urls = ["http", "tftp"].map(|scheme| format!("{scheme}://127.0.0.1:{port}/menu"));
    let (ends, enough) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let readers = urls.iter().flat_map(|url| std::iter::repeat_n(url, each));
        let readers: Vec<_> = readers
            .map(|url| scope.spawn(|| read_again_and_again(url, &ends, &enough)))
            .collect();
        let all = readers.len();
        // On a busy machine, write more versions until every reader has read enough of them or failed.
        let continues =
            || enough.load(Ordering::Relaxed) < all && !readers.iter().any(|reader| reader.is_finished());
        let replaced = (1..u16::MAX)
            .take_while(|number| *number <= versions || continues())
            .try_for_each(|number| group.put("menu", &version(number)));
        ends.store(true, Ordering::Relaxed);
        replaced.unwrap();
        readers.into_iter().for_each(|reader| reader.join().unwrap());
    });
    assert_eq!(enough.into_inner(), 2 * each);
}

fn with_rules(map_file: &Path) -> GroupOptions {
    GroupOptions {
        tftp_options: Some(json!({
            "mapFile": map_file,
            "ignoreCase": true,
            "names": [
                {"pattern": "^hosts/(?<mac>[0-9a-f-]+)$", "to": ["hosts/$mac", "hosts/default"]},
                {"pattern": "^keys/", "refuse": true},
            ],
        })),
        ..GroupOptions::default()
    }
}

#[test]
fn rules_lead_clients_of_both_protocols_to_their_files() {
    let map_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(map_file.path(), "r ^/?srv/tftp/ /\n").unwrap();
    let group = Group::start_with(with_rules(map_file.path())).unwrap();
    for name in ["hosts/default", "hosts/52-54", "keys/private", "Boot/BCD"] {
        group.put(name, name.as_bytes()).unwrap();
    }
    eventually("every member knows the files", DEADLINE, || {
        for _ in 0..10 {
            ensure!(answer(&group, &[], "Boot/BCD")? == "200 Boot/BCD");
        }
        Ok(())
    })
    .unwrap();
    let tftp = |name: &str| {
        let url = format!("tftp://127.0.0.1:{}/{name}", group.tftp_port());
        let output = Command::new("curl").args(["-sS", &url]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    for (name, file) in [
        ("srv/tftp/hosts/52-54", "hosts/52-54"),
        ("hosts/aa-bb", "hosts/default"),
        ("BOOT/bcd", "Boot/BCD"),
    ] {
        assert_eq!(answer(&group, &[], name).unwrap(), format!("200 {file}"));
        assert_eq!(tftp(name), file);
    }
    for name in ["keys/private", "KEYS/private"] {
        assert!(answer(&group, &[], name).unwrap().starts_with("403 "), "{name}");
        assert_eq!(tftp(name), "");
    }
    let listed = answer(&group, &[], "").unwrap();
    assert!(listed.contains("hosts/") && !listed.contains("keys/"), "{listed}");
    assert!(answer(&group, &[], "keys/").unwrap().starts_with("404 "));
    let explained = group
        .succeed(&["files", "explain", "hosts/aa-bb", "--from", "192.0.2.7"])
        .unwrap();
    assert!(explained.contains("rule 1"), "{explained}");
    assert!(
        explained.ends_with("192.0.2.7 gets hosts/default\n"),
        "{explained}"
    );
    // A changed map file takes effect without a restart.
    std::fs::write(map_file.path(), b"# caf\xe9\nr ^/?tftpboot/ /\n").unwrap();
    eventually("the new map file is in force", DEADLINE, || {
        ensure!(tftp("tftpboot/hosts/52-54") == "hosts/52-54");
        Ok(())
    })
    .unwrap();
    std::fs::write(map_file.path(), "\nr (\n").unwrap();
    eventually("an alarm names the invalid line", DEADLINE, || {
        let said = group.supervisor()?.output();
        ensure!(said.contains("line 2: `(`"), "{said}");
        Ok(())
    })
    .unwrap();
    assert_eq!(tftp("tftpboot/hosts/52-54"), "hosts/52-54");
}

#[test]
fn rules_limit_the_options_of_downloads_and_uploads() {
    let group = Group::start_with(GroupOptions {
        tftp_options: Some(json!({
            "names": [{"blockSizeMax": 600, "windowSizeMax": 2, "ignoredOptions": ["timeout"]}],
            "uploads": [{"overwrite": true}],
        })),
        ..GroupOptions::default()
    })
    .unwrap();
    group.put("file", b"text").unwrap();
    for opcode in ['\x01', '\x02'] {
        let request = format!(" {opcode}file octet blksize 1400 timeout 3 windowsize 8 ").replace(' ', "\0");
        let mut client = RawClient::connect(group.tftp_port()).unwrap();
        let agreed = String::from_utf8_lossy(client.ask(request.as_bytes()).unwrap());
        assert_eq!(
            agreed.replace('\0', " "),
            " \x06blksize 600 windowsize 2 ",
            "{opcode:?}"
        );
    }
}

#[test]
fn another_letter_case_replaces_no_file() {
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(json!({"ignoreCase": true, "uploads": [{"prefix": ""}]})),
        ..GroupOptions::default()
    })
    .unwrap();
    group.put("Boot/BCD", b"own").unwrap();
    let mut client = RawClient::connect(group.tftp_port()).unwrap();
    let refused = client.ask(b"\0\x02BOOT/BCD\0octet\0").unwrap();
    assert!(refused.starts_with(b"\0\x05\0\x06"), "{refused:?}");
    let refused = answer(&group, &["-X", "PUT", "-d", "other"], "BOOT/BCD").unwrap();
    assert!(refused.starts_with("409 "), "{refused}");
}

#[test]
fn listing_names_no_directory_of_another_client() {
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(json!({"names": [{"pattern": "^", "to": ["${address}/"]}]})),
        ..GroupOptions::default()
    })
    .unwrap();
    group.put("192.0.2.9/a", b"text").unwrap();
    let listed = answer(&group, &[], "").unwrap();
    assert!(
        listed.starts_with("200 ") && !listed.contains("192.0.2.9"),
        "{listed}"
    );
}

fn for_phones() -> GroupOptions {
    GroupOptions {
        tftp_options: Some(json!({"names": [{
            "pattern": "^(?<mac>[0-9a-f]{12}).cfg$", "to": ["phone.cfg"], "template": {"tables": ["phones.json"]},
        }]})),
        ..GroupOptions::default()
    }
}

#[test]
fn phones_that_start_at_once_share_their_table_and_get_its_changes() {
    let group = Group::start_with(for_phones()).unwrap();
    group.put("phone.cfg", b"{{ phones[mac].line }}").unwrap();
    for first in [1000, 5000] {
        let rows = (0..30_000).map(|phone| (format!("{phone:012x}"), json!({"line": first + phone})));
        let table = serde_json::Value::Object(rows.collect()).to_string();
        group.put("phones.json", table.as_bytes()).unwrap();
        let port = group.tftp_port();
        std::thread::scope(|scope| {
            for phone in 0..50 {
                scope.spawn(move || {
                    let got = RawClient::connect(port)
                        .unwrap()
                        .download(&format!("{phone:012x}.cfg"), &[]);
                    assert_eq!(
                        got.unwrap().file().unwrap().bytes,
                        (first + phone).to_string().as_bytes()
                    );
                });
            }
        });
    }
    let leader = e2e::group::pid(&group.leader().unwrap()).unwrap();
    let peak = e2e::process::peak_resident_bytes(leader).unwrap();
    assert!(peak < 200 << 20, "the leader needed {peak} bytes");
}

#[test]
fn one_template_and_one_table_configure_all_phones() {
    let group = Group::start_with(for_phones()).unwrap();
    group
        .put(
            "phone.cfg",
            b"line={{ phones[mac].line }}\nserver={{ address }}\n",
        )
        .unwrap();
    group
        .put(
            "phones.json",
            br#"{"0004f2000001": {"line": 117}, "0004f2000002": {"line": 118}}"#,
        )
        .unwrap();
    let tftp = |name: &str| {
        let url = format!("tftp://127.0.0.1:{}/{name}", group.tftp_port());
        let output = Command::new("curl").args(["-sS", &url]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    for (mac, line) in [("0004f2000001", 117), ("0004f2000002", 118)] {
        let expected = format!("line={line}\nserver=127.0.0.1\n");
        let name = format!("{mac}.cfg");
        assert_eq!(tftp(&name), expected);
        eventually("every member knows the files", DEADLINE, || {
            for _ in 0..10 {
                ensure!(answer(&group, &[], &name)? == format!("200 {expected}"));
            }
            Ok(())
        })
        .unwrap();
    }
    let unknown = answer(&group, &[], "0004f2000003.cfg").unwrap();
    assert!(unknown.starts_with("404"), "{unknown}");
    let mut client = RawClient::connect(group.tftp_port()).unwrap();
    let refused = client.download_as("0004f2000003.cfg", "octet", &[], |_| Ok(()));
    assert_eq!(refused.unwrap().refusal().unwrap().0, 1);
    assert_eq!(
        group.ls().unwrap().len(),
        2,
        "what was made is no file of the group"
    );
}

#[test]
fn what_clients_of_http_ask_for_beside_the_bytes() {
    let group = Group::start().unwrap();
    group.put("boot/a b.txt", b"0123456789").unwrap();
    let tag = format!("If-None-Match: \"{}\"", e2e::data::sha256(b"0123456789"));
    eventually("every member knows the file", DEADLINE, || {
        for _ in 0..10 {
            ensure!(answer(&group, &[], "boot/a%20b.txt")? == "200 0123456789");
        }
        Ok(())
    })
    .unwrap();
    let ask = |arguments: &[&str], name| answer(&group, arguments, name).unwrap();
    assert_eq!(ask(&["-r", "3-4"], "boot/a%20b.txt"), "206 34");
    assert_eq!(ask(&["-H", &tag], "boot/a%20b.txt"), "304 ");
    assert!(ask(&["-I"], "boot/a%20b.txt").contains("Content-Length: 10\r\n"));
    assert!(ask(&["-L"], "boot").contains("<a href=\"./a%20b.txt\">a b.txt</a> 10\n"));
    assert!(ask(&["-d", "x"], "boot/a%20b.txt").starts_with("405 "));
    assert!(ask(&["--path-as-is"], "../etc/passwd").starts_with("404 file name leads above"));
    let again = format!("http://127.0.0.1:{}/boot/a%20b.txt", group.tftp_port());
    let twice = curl(&group, &["-w", " %{num_connects}\n", &again], "boot/a%20b.txt").unwrap();
    assert_eq!(
        String::from_utf8(twice.stdout).unwrap(),
        "0123456789 1\n0123456789 0\n",
        "both requests on one connection"
    );
}

#[test]
fn files_over_https() {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let place = tempfile::tempdir().unwrap();
    let (chain, key) = (place.path().join("tls.crt"), place.path().join("tls.key"));
    std::fs::write(&chain, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let group = Group::start_with(GroupOptions {
        tftp_options: Some(json!({
            "http": {"listen": "127.0.0.1:1", "tls": {"certFile": chain, "keyFile": key}},
        })),
        ..GroupOptions::default()
    })
    .unwrap();
    let content = serve(&group, "disk.img", 2, 3 * MIB + 1).unwrap();
    let file = group.scratch().join("disk.img");
    eventually("the file comes whole", DEADLINE, || {
        let url = format!("https://localhost:{}/disk.img", group.tftp_port());
        let mut command = Command::new("curl");
        command
            .args(["-fsS", "--cacert"])
            .arg(&chain)
            .arg("-o")
            .arg(&file)
            .arg(url);
        ensure!(command.status()?.success());
        ensure_identical(&file, &content)
    })
    .unwrap();
}
