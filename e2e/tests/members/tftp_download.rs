//! Every stock client downloads every file, and options are granted as their RFCs say.

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, ensure_same_bytes, random_bytes};
use e2e::namespace::{ip, isolate};
use e2e::wire::{Packet, decode, request};
use e2e::{Client, Group, GroupOptions, Setup, Site as _};
use serde_json::json;

#[test]
fn every_client_downloads_files_of_every_awkward_size() -> anyhow::Result<()> {
    let group = Group::start()?;
    let clients = Client::USUAL.into_iter().chain([
        Client::Curl { block_size: 1468 },
        Client::Curl { block_size: 8192 },
        Client::Curl { block_size: 65_464 },
        Client::AtftpOptions {
            block_size: 8192,
            window: 32,
        },
        Client::Busybox { block_size: 1468 },
    ]);
    let sizes = [0, 1, 511, 512, 513, 1024, 8192, 3 * MIB];
    let files: Vec<_> = sizes
        .iter()
        .map(|size| (format!("size/{size}.bin"), random_bytes(1, *size)))
        .collect();
    for (name, content) in &files {
        group.put(name, content)?;
    }
    for client in clients {
        for (name, content) in &files {
            group.fetch(client, name, content)?;
        }
    }
    Ok(())
}

#[test]
fn directory_given_at_the_start_is_served() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    std::fs::create_dir(root.path().join("sub"))?;
    std::fs::write(root.path().join("sub/hello.txt"), "hello\n")?;
    let options = GroupOptions {
        tftp_root: Some(root.path().to_owned()),
        ..GroupOptions::default()
    };
    let group = Group::start_with(options)?;
    group.await_value("sub/hello.txt", "hello\n")?;
    // Many devices request names with a leading slash.
    assert_eq!(group.download("/sub/hello.txt", &[])?.file()?.bytes, b"hello\n");
    Ok(())
}

#[test]
fn blocks_beyond_the_mtu_travel_in_fragments_only_where_that_is_wanted() -> anyhow::Result<()> {
    isolate(|| {
        // As in an overlay network. UEFI asks for 1468 bytes and a window of 4 there.
        ip("link set lo mtu 1450")?;
        let content = random_bytes(6, 300_000);
        for fragments in [true, false] {
            let group = Setup::tftp()
                .members(1)
                .options(json!({"fragments": fragments}))
                .local()?;
            group.put("boot.img", &content)?;
            for (block_size, window) in [("1408", "4"), ("1468", "1"), ("1468", "4"), ("8192", "8")] {
                let options = [("blksize", block_size), ("windowsize", window)];
                let found = group.download("boot.img", &options)?.file()?;
                ensure_same_bytes(&found.bytes, &content)?;
                // The MTU minus the IPv4, UDP and TFTP headers.
                let largest = if fragments || block_size == "1408" {
                    block_size
                } else {
                    "1418"
                };
                let granted = &found.granted.context("no options were granted")?[0].1;
                ensure!(granted == largest, "asked for {block_size}, got {granted}");
            }
        }
        Ok(())
    })
}

#[test]
fn second_request_from_a_port_is_answered_with_its_own_options() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("boot.img", &random_bytes(7, 5000))?;
    let mut client = group.raw_client()?;
    let mut oack = |options: &[(&str, &str)]| loop {
        let answer = client.ask(&request(1, "boot.img", "octet", options)).unwrap();
        let Packet::Oack { options: granted } = decode(answer).unwrap() else {
            panic!("no OACK to {options:?}");
        };
        // Anything else is a retransmitted response to the previous request.
        if granted.len() == options.len() && granted[0].0 == options[0].0 {
            return granted;
        }
        assert_eq!(granted[0].0, "tsize");
    };
    assert_eq!(oack(&[("tsize", "0")])[0].1, "5000");
    assert_eq!(oack(&[("blksize", "1456")])[0].1, "1456");
    Ok(())
}

#[test]
fn netascii_translates_line_ends() -> anyhow::Result<()> {
    let group = Group::start()?;
    let text = b"one\ntwo\rthree\r\nfour\n\n\r".as_slice();
    group.put("text.txt", text)?;
    let mut client = group.raw_client()?;
    let answer = client.download_as("text.txt", "NetASCII", &[], |_| Ok(()))?;
    // RFC 764, as RFC 1350 section 1 demands: LF becomes CR LF, CR becomes CR NUL.
    let expected = b"one\r\ntwo\r\0three\r\0\r\nfour\r\n\r\n\r\0";
    assert_eq!(answer.file()?.bytes, expected);
    group.fetch(Client::TftpHpaNetascii, "text.txt", text)
}

#[test]
fn netascii_line_ends_across_every_block_edge() -> anyhow::Result<()> {
    let group = Group::start()?;
    let text: Vec<u8> = (0..3000_u32)
        .map(|n| [b'\n', b'x', b'\r'][(n * n % 7 % 3) as usize])
        .collect();
    group.put("edges.txt", &text)?;
    let expected: Vec<u8> = text
        .iter()
        .flat_map(|byte| match byte {
            b'\n' => b"\r\n".to_vec(),
            b'\r' => b"\r\0".to_vec(),
            other => vec![*other],
        })
        .collect();
    for size in ["8", "9", "512"] {
        let mut client = group.raw_client()?;
        let answer = client.download_as("edges.txt", "netascii", &[("blksize", size)], |_| Ok(()))?;
        ensure_same_bytes(&answer.file()?.bytes, &expected)?;
    }
    Ok(())
}

#[test]
fn options_are_granted_as_their_rfcs_say() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = random_bytes(2, 100_000);
    group.put("image.bin", &content)?;
    // The requested options and those that must be granted. If none are granted, there is no OACK at all (RFC 2347).
    type Options = &'static [(&'static str, &'static str)];
    let table: &[(Options, Options)] = &[
        (&[], &[]),
        (&[("blksize", "8")], &[("blksize", "8")]),
        (&[("BLKSIZE", "1428")], &[("blksize", "1428")]),
        (&[("blksize", "65464")], &[("blksize", "65464")]),
        (&[("tsize", "0")], &[("tsize", "100000")]),
        (&[("timeout", "3")], &[("timeout", "3")]),
        (&[("timeout", "255")], &[("timeout", "255")]),
        (&[("windowsize", "4")], &[("windowsize", "4")]),
        (&[("unheard-of", "1")], &[]),
        (&[("unheard-of", "1"), ("tsize", "0")], &[("tsize", "100000")]),
        (
            &[
                ("windowsize", "16"),
                ("tsize", "0"),
                ("blksize", "1000"),
                ("timeout", "1"),
            ],
            &[
                ("windowsize", "16"),
                ("tsize", "100000"),
                ("blksize", "1000"),
                ("timeout", "1"),
            ],
        ),
    ];
    for (asked, expected) in table {
        let found = group.download("image.bin", asked)?.file()?;
        ensure_same_bytes(&found.bytes, &content)?;
        let mut granted = found.granted.unwrap_or_default();
        granted.sort();
        let mut expected: Vec<_> = expected
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        expected.sort();
        assert_eq!(granted, expected, "asked for {asked:?}");
    }
    Ok(())
}

#[test]
fn values_beyond_the_limits_are_lowered_or_left_out() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = random_bytes(3, 70_000);
    group.put("image.bin", &content)?;
    for (name, value, limit) in [
        ("windowsize", "65535", 65_535), // RFC 7440 section 3: the answer may be lower
        ("windowsize", "0", 0),
        ("blksize", "65465", 65_464), // RFC 2348: the answer may be lower
        ("blksize", "7", 0),
        ("timeout", "0", 0), // RFC 2349: 1 to 255, and the answer must be equal
        ("timeout", "256", 0),
        ("blksize", "many", 0),
    ] {
        let found = group.download("image.bin", &[(name, value)])?.file();
        let found = match found {
            Ok(found) => found,
            // RFC 2347: error code 8 is a valid response to a nonsensical value.
            Err(error) if limit == 0 && format!("{error:#}").contains("code 8") => continue,
            Err(error) => panic!("{name} = {value}: {error:#}"),
        };
        ensure_same_bytes(&found.bytes, &content)?;
        for (granted, number) in found.granted.unwrap_or_default() {
            assert_eq!(granted, name, "asked for {name} only");
            assert!(
                number.parse::<u32>()? <= limit,
                "{name} = {value} was granted as {number}"
            );
        }
    }
    Ok(())
}

#[test]
fn missing_file_is_not_found() -> anyhow::Result<()> {
    let group = Group::start()?;
    assert_eq!(group.download("no/such/file", &[("tsize", "0")])?.refusal()?.0, 1);
    for client in Client::USUAL {
        // tftp-hpa exits with 0 anyway, and leaves an empty file.
        let mut download = group.start_download(client, "no/such/file")?;
        download.process().wait(DEADLINE)?;
        assert_eq!(download.arrived(), 0, "{}", client.name());
    }
    Ok(())
}

#[test]
fn unknown_mode_and_write_request_are_refused_with_an_error_packet() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("image.bin", b"content")?;
    for asked in [
        request(2, "image.bin", "octet", &[]),
        request(2, "new.bin", "octet", &[("tsize", "5"), ("blksize", "1428")]),
        request(1, "image.bin", "mail", &[]),
        request(1, "image.bin", "unheard-of", &[]),
    ] {
        let mut client = group.raw_client()?;
        let answer = decode(client.ask(&asked)?)?;
        let Packet::Error { code, message } = answer else {
            panic!("{answer:?}")
        };
        // RFC 1350 section 5: 0 is "see the message", 2 "Access violation", 4 "Illegal TFTP operation".
        assert!(
            matches!(code, 0 | 2 | 4) && !message.is_empty(),
            "code {code}, {message:?}"
        );
    }
    assert_eq!(group.names()?, ["image.bin"]);
    assert_eq!(group.get("image.bin")?, b"content");
    Ok(())
}

#[test]
fn error_is_never_answered() -> anyhow::Result<()> {
    let group = Group::start()?;
    group.put("image.bin", &random_bytes(4, 5000))?;
    // CVE-2024-2169: two servers that respond to ERROR with ERROR loop forever. A stray ACK must not get two responses
    // either.
    let mut client = group.raw_client()?;
    client.send(b"\0\x05\0\0no\0")?;
    client.send(b"\0\x05")?;
    // The server handles one client's packets in order, so the first packet to arrive must be the response to this
    // request.
    let answer = decode(client.ask(&request(1, "image.bin", "octet", &[]))?)?;
    assert!(matches!(answer, Packet::Data { block: 1, .. }), "{answer:?}");
    Ok(())
}

#[test]
fn lossy_link_ends_with_an_identical_file() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = random_bytes(5, 300_000);
    group.put("image.bin", &content)?;
    let link = e2e::Link {
        loss: 0.02,
        duplicate: 0.02,
        reorder: 0.02,
        seed: 1,
        ..e2e::Link::default()
    };
    for client in [
        Client::AtftpOptions {
            block_size: 1428,
            window: 8,
        },
        Client::Busybox { block_size: 512 },
    ] {
        let proxy = e2e::Proxy::start(group.tftp_port(), link)?;
        let local = group.scratch().join("file");
        client.fetch(proxy.port(), "image.bin", &local, &content, 4 * DEADLINE)?;
    }
    Ok(())
}
