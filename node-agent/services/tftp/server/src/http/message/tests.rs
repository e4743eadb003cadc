use std::ops::Range;

use expect_test::{Expect, expect};
use tftp_core::state::ContentHash;

use super::*;

const NOON: u64 = 1_766_318_400;

fn file(size: u64) -> FileVersion {
    FileVersion {
        content: ContentHash([0xab; 32]),
        size,
        version: 1,
        modified_unix_ms: NOON * 1000 + 999,
    }
}

fn request(text: &str) -> Request {
    let text = text.replacen('\n', "\nHost: a\n", 1);
    match parse(text.replace('\n', "\r\n").as_bytes()) {
        Parsed::Request(request, _) => *request,
        other => panic!("{other:?}"),
    }
}

/// The status and byte range of the response to a request with these headers, for a file of 1000 bytes.
fn asked(fields: &str) -> (u16, Option<Range<u64>>) {
    let response = request(&format!("GET /a HTTP/1.1\n{fields}\n"));
    let response = response.respond(&file(1000), Media::of(["a", ""], false));
    let bytes = match response.body {
        Body::File(parts) => Some(parts[0].bytes.clone()),
        Body::Nothing | Body::Text(_) => None,
    };
    (response.status.as_u16(), bytes)
}

fn check(request_text: &str, expected: Expect) {
    let request = request(request_text);
    let response = request.respond(&file(1000), Media::of([&request.name, ""], false));
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(NOON);
    let head = String::from_utf8(response.head(Some(&request), now)).unwrap();
    expected.assert_eq(&head.replace('\r', ""));
}

#[test]
fn head_has_the_fields_that_clients_need() {
    check(
        "GET /boot/BOOTX64.EFI HTTP/1.1\nRange: bytes=10-19\n\n",
        expect![[r#"
            HTTP/1.1 206 Partial Content
            Date: Sun, 21 Dec 2025 12:00:00 GMT
            Content-Length: 10
            ETag: "abababababababababababababababababababababababababababababababab"
            Last-Modified: Sun, 21 Dec 2025 12:00:00 GMT
            Accept-Ranges: bytes
            Content-Type: application/efi
            X-Content-Type-Options: nosniff
            Content-Range: bytes 10-19/1000

        "#]],
    );
    check(
        "GET /a HTTP/1.0\nConnection: keep-alive\nIf-None-Match: *\n\n",
        expect![[r#"
            HTTP/1.1 304 Not Modified
            Date: Sun, 21 Dec 2025 12:00:00 GMT
            ETag: "abababababababababababababababababababababababababababababababab"
            Last-Modified: Sun, 21 Dec 2025 12:00:00 GMT
            Connection: keep-alive

        "#]],
    );
}

#[test]
fn ranges_are_cut_to_the_file() {
    for (range, expected) in [
        ("bytes=0-0", (206, Some(0..1))),
        ("bytes=990-", (206, Some(990..1000))),
        ("bytes=990-5000", (206, Some(990..1000))),
        ("bytes=-10", (206, Some(990..1000))),
        ("bytes=-5000", (206, Some(0..1000))),
        ("bytes=1000-", (416, None)),
        ("bytes=-0", (416, None)),
        ("bytes=2000-,5-6", (206, Some(5..7))),
        // Anything but valid byte ranges is ignored.
        ("bytes=9-1", (200, Some(0..1000))),
        ("lines=1-2", (200, Some(0..1000))),
        ("bytes=x-", (200, Some(0..1000))),
    ] {
        assert_eq!(asked(&format!("Range: {range}\n")), expected, "{range}");
    }
}

#[test]
fn several_ranges_are_parts_of_one_body() {
    let response = request("GET /a HTTP/1.1\nRange: bytes=7-9,0-1\n\n");
    let response = response.respond(&file(10), Media::of(["a.css", ""], false));
    let Body::File(parts) = &response.body else {
        panic!("{response:?}");
    };
    let content = |Part { text, bytes }: &Part| {
        let within = |offset| usize::try_from(offset).unwrap();
        format!("{text}{}", &"0123456789"[within(bytes.start)..within(bytes.end)])
    };
    let body: String = parts.iter().map(content).collect();
    assert_eq!(response.length(), body.len() as u64);
    let head = String::from_utf8(response.head(None, SystemTime::UNIX_EPOCH)).unwrap();
    expect![[r#"
        HTTP/1.1 206 Partial Content
        Date: Thu, 01 Jan 1970 00:00:00 GMT
        Content-Length: 327
        ETag: "HASH"
        Last-Modified: Sun, 21 Dec 2025 12:00:00 GMT
        Accept-Ranges: bytes
        Content-Type: multipart/byteranges; boundary=HASH
        X-Content-Type-Options: nosniff
        Connection: close


        --HASH
        Content-Type: text/css
        Content-Range: bytes 7-9/10

        789
        --HASH
        Content-Type: text/css
        Content-Range: bytes 0-1/10

        01
        --HASH--
    "#]]
    .assert_eq(&(head + &body).replace('\r', "").replace(&"ab".repeat(32), "HASH"));
}

#[test]
fn range_resumes_only_in_the_same_file() {
    let tag = format!("\"{}\"", "ab".repeat(32));
    let date = "Sun, 21 Dec 2025 12:00:00 GMT";
    for (own, status) in [
        (tag.as_str(), 206),
        ("\"other\"", 200),
        (date, 206),
        ("Sun, 21 Dec 2025 12:00:01 GMT", 200),
    ] {
        assert_eq!(
            asked(&format!("Range: bytes=5-\nIf-Range: {own}\n")).0,
            status,
            "{own}"
        );
    }
}

#[test]
fn conditions_are_checked_in_their_order() {
    let tag = format!("\"{}\"", "ab".repeat(32));
    let (same, later) = ("Sun, 21 Dec 2025 12:00:00 GMT", "Sun, 21 Dec 2025 11:59:59 GMT");
    for (fields, status) in [
        (format!("If-None-Match: \"x\", W/{tag}\n"), 304),
        (format!("If-None-Match: \"x\"\nIf-Modified-Since: {same}\n"), 200),
        (format!("If-Modified-Since: {same}\n"), 304),
        (format!("If-Modified-Since: {later}\n"), 200),
        (
            "If-Modified-Since: Mon, 22 Dec 2025 12:00:00 GMT\n".to_owned(),
            200,
        ),
        ("If-Modified-Since: soon\n".to_owned(), 200),
        (format!("If-Match: {tag}\n"), 200),
        (format!("If-Match: W/{tag}\n"), 412),
        (format!("If-Unmodified-Since: {later}\n"), 412),
    ] {
        assert_eq!(asked(&fields).0, status, "{fields}");
    }
}

#[test]
fn targets_are_names() {
    for (target, name) in [
        ("/a%20b/c?x=1", "/a b/c"),
        ("http://boot.example:80/a", "/a"),
        ("http://boot.example", "/"),
        ("http://boot.example?next=/a", "/"),
        ("/x://y", "/x://y"),
        ("/caf%e9", "/caf\u{10fee9}"),
        ("/gr%C3%B6%C3%9Fe", "/größe"),
    ] {
        assert_eq!(
            request(&format!("GET {target} HTTP/1.1\n\n")).name,
            name,
            "{target}"
        );
    }
}

#[test]
fn what_cannot_be_served_is_refused() {
    let refused = |text: &str| match parse(text.as_bytes()) {
        Parsed::Refused(status, _) => status.as_u16(),
        other => panic!("{text}: {other:?}"),
    };
    assert_eq!(refused("\x16\x03\x01 hello"), 400);
    assert_eq!(refused("GET /a HTTP/1.1\r\n\r\n"), 400);
    assert_eq!(refused("GET /a HTTP/1.1\r\nHost: a/b\r\n\r\n"), 400);
    assert_eq!(
        refused("PUT /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n"),
        400
    );
    for (fields, status) in [
        ("Content-Length: 1\r\nTransfer-Encoding: chunked", 400),
        ("Content-Length: 1\r\nContent-Length: 1", 400),
        ("Content-Length: +1", 400),
        ("Content-Length: 18446744073709551616", 400),
        ("Transfer-Encoding: gzip, chunked", 501),
        ("Transfer-Encoding: chunked, gzip", 400),
        ("Transfer-Encoding: \u{a0}chunked", 400),
        ("Content-Length: \u{a0}1", 400),
        ("host: a", 400),
        ("A: b\nContent-Length: 1", 400),
        ("A: b\rContent-Length: 1", 400),
        ("A: b\r\n Content-Length: 1", 400),
        ("Content-Length : 1", 400),
        ("Content-Length: 1, 1", 400),
        ("Content-Length:", 400),
        ("Transfer-Encoding:", 400),
        (&format!("A: {}", "b".repeat(HEAD_BYTES_MAX)), 431),
    ] {
        assert_eq!(
            refused(&format!("PUT /a HTTP/1.1\r\nHost: a\r\n{fields}\r\n\r\n")),
            status,
            "{fields}"
        );
    }
    assert_eq!(
        refused(&format!(
            "GET /a HTTP/1.1\r\n{}\r\n",
            "A: b\r\n".repeat(FIELDS_MAX + 1)
        )),
        431
    );
    assert_eq!(refused(&format!("GET /{}", "a".repeat(HEAD_BYTES_MAX))), 431);
    assert_eq!(parse(b"GET /a HTTP/1.1\r\nHost:"), Parsed::Partial);
}

#[test]
fn connection_stays_open_as_the_client_wants_it() {
    for (head, stays) in [
        ("GET /a HTTP/1.1\n\n", true),
        ("GET /a HTTP/1.1\nConnection: Close\n\n", false),
        ("GET /a HTTP/1.1\nConnection: close, keep-alive\n\n", false),
        ("GET /a HTTP/1.0\n\n", false),
        (
            "GET /a HTTP/1.0\nConnection: close\nConnection: keep-alive\n\n",
            false,
        ),
        ("GET /a HTTP/1.0\nConnection: Keep-Alive\n\n", true),
    ] {
        assert_eq!(request(head).keeps_alive, stays, "{head}");
    }
    assert!(request("GET /a HTTP/1.1\nContent-Length: 3\n\n").has_body());
    assert!(!request("GET /a HTTP/1.1\nContent-Length: 0\n\n").has_body());
}

#[test]
fn request_with_bare_line_feeds_is_the_last_of_its_connection() {
    let parsed = parse(b"GET /a HTTP/1.1\r\nHost: a\n\nGET /b HTTP/1.1\r\n");
    assert!(matches!(parsed, Parsed::Request(request, _) if !request.keeps_alive));
}

#[test]
fn host_of_an_absolute_target_replaces_the_header() {
    assert_eq!(request("GET http://b:80/c HTTP/1.1\n\n").host, "b:80");
    let with_password = parse(b"GET http://user:password@b/c HTTP/1.0\r\n\r\n");
    assert!(matches!(with_password, Parsed::Refused(Status::BAD_REQUEST, _)));
}

#[test]
fn http_1_0_needs_no_host_and_gets_no_interim_response() {
    assert!(matches!(parse(b"GET /a HTTP/1.0\r\n\r\n"), Parsed::Request(..)));
    assert!(request("PUT /a HTTP/1.1\nExpect: 100-continue\n\n").expects_continue);
    assert!(!request("PUT /a HTTP/1.0\nExpect: 100-continue\n\n").expects_continue);
}

#[test]
fn upload_is_a_whole_file_of_known_length() {
    for (fields, expected) in [
        ("Content-Length: 3\n", Ok((Framing::Sized(3), true))),
        ("Transfer-Encoding: Chunked\n", Ok((Framing::Chunked, true))),
        (
            "Content-Length: 3\nIf-None-Match: *\n",
            Ok((Framing::Sized(3), false)),
        ),
        ("", Err(411)),
        ("Content-Length: 3\nContent-Range: bytes 0-2/9\n", Err(400)),
        ("Content-Length: 3\nContent-Encoding: gzip\n", Err(415)),
        ("Content-Length: 3\nIf-Match: \"a\"\n", Err(501)),
        ("Content-Length: 3\nIf-None-Match: \"a\"\n", Err(501)),
    ] {
        let upload = request(&format!("PUT /a HTTP/1.1\n{fields}\n")).upload();
        assert_eq!(
            upload.map_err(|response| response.status.as_u16()),
            expected,
            "{fields}"
        );
    }
}

#[test]
fn directory_is_on_the_same_server() {
    let head = HttpResponse::moved("//other.example/a").head(None, SystemTime::UNIX_EPOCH);
    assert!(
        String::from_utf8(head)
            .unwrap()
            .contains("\r\nLocation: /other.example/a/\r\n")
    );
}

#[test]
fn names_stay_text_in_listings() {
    let entries = [
        Entry::Directory("a&b\u{202e}".to_owned()),
        Entry::File("<i>\"%".to_owned(), 7),
    ];
    expect![[r#"
        <!doctype html>
        <meta charset="utf-8">
        <title>/x/</title>
        <h1>/x/</h1>
        <pre>
        <a href="../">../</a>
        <a href="./a%26b%E2%80%AE/">a&amp;b\u{202e}/</a>
        <a href="./%3Ci%3E%22%25">&lt;i>&quot;%</a> 7
        </pre>
        <p>This list is incomplete: the directory has too many files.</p>
    "#]]
    .assert_eq(&listing("x/", entries, true));
}
