//! Every member of a TFTP group also serves its files over HTTP. A client that loses its member resumes the same file
//! at another one.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::data::{MIB, ensure_identical, ensure_same_bytes};
use e2e::process::Process;
use e2e::scenario::{await_arrival, serve};
use e2e::{Group, Setup, Site as _, curl};
use rustix::process::Signal;
use serde_json::json;

/// Versions of a file that clients read while it is replaced, unless `QUORATE_VERSIONS` is set.
const VERSIONS: u16 = 50;
/// Clients of each protocol that read it meanwhile, unless `QUORATE_READERS` is set.
const READERS: usize = 4;

/// Starts curl with these arguments, to download a file into `local`.
fn start_download(group: &Group, arguments: &[&str], name: &str, local: &Path) -> anyhow::Result<Process> {
    let request = group.http(name).args(arguments).args(["-o"]).args([local]);
    Process::start("curl", request.command(), group.scratch().join("curl.output"))
}

/// Sends a request with these curl arguments, and returns the status and the body.
fn answer(group: &Group, arguments: &[&str], name: &str) -> anyhow::Result<String> {
    let (status, body) = group.http(name).args(arguments).response()?;
    Ok(format!("{status} {body}"))
}

/// Waits until ten requests in a row, which the kernel distributes among the members, get this text.
fn await_at_every_member(group: &Group, name: &str, text: &str) -> anyhow::Result<()> {
    eventually("every member knows the file", DEADLINE, || {
        for _ in 0..10 {
            ensure!(answer(group, &[], name)? == format!("200 {text}"));
        }
        Ok(())
    })
}

#[test]
fn download_resumes_the_same_file_when_all_members_die() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "disk.img", 1, 96 * MIB)?;
    let file = group.scratch().join("disk.img");
    let resume = || start_download(&group, &["-C", "-", "--limit-rate", "48M"], "disk.img", &file);
    let mut broken = resume()?;
    await_arrival(&file, 32 * MIB)?;
    group.kill_all_members()?;
    let status = broken.wait(DEADLINE)?;
    assert!(!status.success(), "the download was over before its server died");
    assert!(std::fs::metadata(&file)?.len() < content.len() as u64);
    resume()?.succeed(DEADLINE)?;
    ensure_identical(&file, &content)
}

/// Restarts the only member of a group with a drain period of 30 s. `local` allows only 1 s.
fn start_patient_member(group: &Group) -> anyhow::Result<Process> {
    group.run_member("tftp-0", |config| config["drainSeconds"] = json!(30))
}

#[test]
fn running_download_comes_to_its_end_when_its_member_is_stopped() -> anyhow::Result<()> {
    let mut group = Setup::tftp().members(1).local()?;
    let content = serve(&group, "linux", 1, 36 * MIB)?;
    group.stop()?;
    let mut member = start_patient_member(&group)?;
    eventually("the member serves", DEADLINE, || {
        let answer = answer(&group, &["-I"], "linux")?;
        ensure!(answer.starts_with("200"), "{answer}");
        Ok(())
    })?;
    let file = group.scratch().join("linux");
    let mut download = start_download(&group, &["--limit-rate", "12M"], "linux", &file)?;
    await_arrival(&file, 0)?;
    member.signal(Signal::TERM)?;
    download.succeed(DEADLINE)?;
    ensure_identical(&file, &content)?;
    member.succeed(DEADLINE)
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
        let bytes = curl(url).bytes().expect("the download succeeds");
        assert!(
            is_whole(&bytes),
            "{url}: {} bytes of several versions",
            bytes.len()
        );
        read += 1;
        if read == READS_MIN {
            enough.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
fn each_reader_of_a_file_that_is_replaced_gets_one_version_whole() -> anyhow::Result<()> {
    let versions = e2e::setting("QUORATE_VERSIONS", VERSIONS)?;
    let each = e2e::setting("QUORATE_READERS", READERS)?;
    let group = Group::start()?;
    group.put("menu", &version(0))?;
    group.all_ready()?;
    let urls = ["http", "tftp"].map(|scheme| group.url(scheme, "menu"));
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
        readers.into_iter().for_each(|reader| reader.join().unwrap());
        replaced
    })?;
    assert_eq!(enough.into_inner(), 2 * each);
    Ok(())
}

#[test]
fn rules_lead_clients_of_both_protocols_to_their_files() -> anyhow::Result<()> {
    let map_file = tempfile::NamedTempFile::new()?;
    std::fs::write(map_file.path(), "r ^/?srv/tftp/ /\n")?;
    let group = Setup::tftp()
        .options(json!({
            "mapFile": map_file.path(),
            "ignoreCase": true,
            "names": [
                {"pattern": "^hosts/(?<mac>[0-9a-f-]+)$", "to": ["hosts/$mac", "hosts/default"]},
                {"pattern": "^keys/", "refuse": true},
            ],
        }))
        .local()?;
    for name in ["hosts/default", "hosts/52-54", "keys/private", "Boot/BCD"] {
        group.put(name, name.as_bytes())?;
    }
    await_at_every_member(&group, "Boot/BCD", "Boot/BCD")?;
    for (name, file) in [
        ("srv/tftp/hosts/52-54", "hosts/52-54"),
        ("hosts/aa-bb", "hosts/default"),
        ("BOOT/bcd", "Boot/BCD"),
    ] {
        assert_eq!(answer(&group, &[], name)?, format!("200 {file}"));
        assert_eq!(group.tftp(name).text()?, file);
    }
    for name in ["keys/private", "KEYS/private"] {
        assert!(answer(&group, &[], name)?.starts_with("403 "), "{name}");
        assert!(group.client()?.is_refused(name)?, "{name}");
    }
    let listed = answer(&group, &[], "")?;
    assert!(listed.contains("hosts/") && !listed.contains("keys/"), "{listed}");
    assert!(answer(&group, &[], "keys/")?.starts_with("404 "));
    let explained = group.cli("files explain hosts/aa-bb --from 192.0.2.7")?;
    assert!(explained.contains("rule 1"), "{explained}");
    assert!(
        explained.ends_with("192.0.2.7 gets hosts/default\n"),
        "{explained}"
    );
    // A changed map file takes effect without a restart.
    std::fs::write(map_file.path(), b"# caf\xe9\nr ^/?tftpboot/ /\n")?;
    group.await_value("tftpboot/hosts/52-54", "hosts/52-54")?;
    std::fs::write(map_file.path(), "\nr (\n")?;
    // An alarm names the invalid line.
    group.await_output("line 2: `(`")?;
    assert_eq!(group.tftp("tftpboot/hosts/52-54").text()?, "hosts/52-54");
    Ok(())
}

#[test]
fn rules_limit_the_options_of_downloads_and_uploads() -> anyhow::Result<()> {
    let group = Setup::tftp()
        .options(json!({
            "names": [{"blockSizeMax": 600, "windowSizeMax": 2, "ignoredOptions": ["timeout"]}],
            "uploads": [{"overwrite": true}],
        }))
        .local()?;
    group.put("file", b"text")?;
    for opcode in ['\x01', '\x02'] {
        let request = format!(" {opcode}file octet blksize 1400 timeout 3 windowsize 8 ").replace(' ', "\0");
        let mut client = group.raw_client()?;
        let agreed = String::from_utf8_lossy(client.ask(request.as_bytes())?);
        assert_eq!(
            agreed.replace('\0', " "),
            " \x06blksize 600 windowsize 2 ",
            "{opcode:?}"
        );
    }
    Ok(())
}

#[test]
fn another_letter_case_replaces_no_file() -> anyhow::Result<()> {
    let group = Setup::tftp()
        .members(1)
        .options(json!({"ignoreCase": true, "uploads": [{"prefix": ""}]}))
        .local()?;
    group.put("Boot/BCD", b"own")?;
    let mut client = group.raw_client()?;
    let refused = client.ask(b"\0\x02BOOT/BCD\0octet\0")?;
    assert!(refused.starts_with(b"\0\x05\0\x06"), "{refused:?}");
    let refused = answer(&group, &["-X", "PUT", "-d", "other"], "BOOT/BCD")?;
    assert!(refused.starts_with("409 "), "{refused}");
    Ok(())
}

#[test]
fn listing_names_no_directory_of_another_client() -> anyhow::Result<()> {
    let group = Setup::tftp()
        .members(1)
        .options(json!({"names": [{"pattern": "^", "to": ["${address}/"]}]}))
        .local()?;
    group.put("192.0.2.9/a", b"text")?;
    let listed = answer(&group, &[], "")?;
    assert!(
        listed.starts_with("200 ") && !listed.contains("192.0.2.9"),
        "{listed}"
    );
    Ok(())
}

fn for_phones() -> Setup {
    Setup::tftp().options(json!({"names": [{
        "pattern": "^(?<mac>[0-9a-f]{12}).cfg$", "to": ["phone.cfg"], "template": {"tables": ["phones.json"]},
    }]}))
}

#[test]
fn phones_that_start_at_once_share_their_table_and_get_its_changes() -> anyhow::Result<()> {
    let group = for_phones().local()?;
    group.put("phone.cfg", b"{{ phones[mac].line }}")?;
    for first in [1000, 5000] {
        let rows = (0..30_000).map(|phone| (format!("{phone:012x}"), json!({"line": first + phone})));
        let table = serde_json::Value::Object(rows.collect()).to_string();
        group.put("phones.json", table.as_bytes())?;
        std::thread::scope(|scope| {
            for phone in 0..50 {
                let group = &group;
                scope.spawn(move || {
                    let got = group.download(&format!("{phone:012x}.cfg"), &[]).unwrap();
                    assert_eq!(got.file().unwrap().bytes, (first + phone).to_string().as_bytes());
                });
            }
        });
    }
    let leader = e2e::group::pid(&group.leader()?)?;
    let peak = e2e::process::peak_resident_bytes(leader)?;
    assert!(peak < 200 << 20, "the leader needed {peak} bytes");
    Ok(())
}

#[test]
fn one_template_and_one_table_configure_all_phones() -> anyhow::Result<()> {
    let group = for_phones().local()?;
    group.put(
        "phone.cfg",
        b"line={{ phones[mac].line }}\nserver={{ address }}\n",
    )?;
    let table = br#"{"0004f2000001": {"line": 117}, "0004f2000002": {"line": 118}}"#;
    group.put("phones.json", table)?;
    for (mac, line) in [("0004f2000001", 117), ("0004f2000002", 118)] {
        let expected = format!("line={line}\nserver=127.0.0.1\n");
        let name = format!("{mac}.cfg");
        assert_eq!(group.tftp(&name).text()?, expected);
        await_at_every_member(&group, &name, &expected)?;
    }
    let unknown = answer(&group, &[], "0004f2000003.cfg")?;
    assert!(unknown.starts_with("404"), "{unknown}");
    assert_eq!(group.download("0004f2000003.cfg", &[])?.refusal()?.0, 1);
    let listed = group.cli("files ls")?;
    assert!(
        listed.contains("phones.json") && !listed.contains("0004f2"),
        "what was made is no file of the group: {listed}"
    );
    for name in ["phone.cfg", "phones.json"] {
        assert!(answer(&group, &[], name)?.starts_with("403 "), "{name}");
        assert!(group.client()?.is_refused(name)?, "{name}");
    }
    Ok(())
}

#[test]
fn what_clients_of_http_ask_for_beside_the_bytes() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("boot/a b.txt", b"0123456789")?;
    let tag = format!("If-None-Match: \"{}\"", e2e::data::sha256(b"0123456789"));
    await_at_every_member(&group, "boot/a%20b.txt", "0123456789")?;
    let ask = |arguments: &[&str], name| answer(&group, arguments, name).unwrap();
    assert_eq!(ask(&["-r", "3-4"], "boot/a%20b.txt"), "206 34");
    assert_eq!(ask(&["-H", &tag], "boot/a%20b.txt"), "304 ");
    assert!(ask(&["-I"], "boot/a%20b.txt").contains("Content-Length: 10\r\n"));
    assert!(ask(&["-L"], "boot").contains("<a href=\"./a%20b.txt\">a b.txt</a> 10\n"));
    assert!(ask(&["-d", "x"], "boot/a%20b.txt").starts_with("405 "));
    assert!(ask(&["--path-as-is"], "../etc/passwd").starts_with("404 file name leads above"));
    let again = group.url("http", "boot/a%20b.txt");
    let twice = curl(&again).args(["-w", " %{num_connects}\n", &again]);
    assert_eq!(
        twice.text()?,
        "0123456789 1\n0123456789 0\n",
        "both requests on one connection"
    );
    Ok(())
}

#[test]
fn files_over_https() -> anyhow::Result<()> {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])?;
    let place = tempfile::tempdir()?;
    let (chain, key) = (place.path().join("tls.crt"), place.path().join("tls.key"));
    std::fs::write(&chain, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    let group = Setup::tftp()
        .options(json!({
            "http": {"listen": "127.0.0.1:1", "tls": {"certFile": chain, "keyFile": key}},
        }))
        .local()?;
    let content = serve(&group, "disk.img", 2, 3 * MIB + 1)?;
    let url = format!("https://localhost:{}/disk.img", group.tftp_port());
    let request = curl(url).args(["-f", "--cacert"]).args([&chain]);
    eventually("the file comes whole", DEADLINE, || {
        ensure_same_bytes(&request.bytes()?, &content)
    })
}
