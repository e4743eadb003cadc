//! Tests of request parsing, and that every operation survives a round trip.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::{Comparison, Condition, LIMIT, Lifetime, Step, Ticket, Token, Transaction, Value};

fn refused(method: Method, path: &str, query: Option<&str>) -> (u16, String) {
    let refusal = head(&method, path, query).unwrap_err();
    (refusal.status.as_u16(), refusal.sentence)
}

fn set(key: &str) -> Operation {
    Operation::Set {
        key: key.into(),
        value: Value::empty(),
        lifetime: Lifetime::Forever,
    }
}

#[test]
fn heads_are_read() {
    let key: Arc<str> = "a/b c".into();
    let swap = Operation::Swap {
        key: key.clone(),
        old: Value::empty(),
        new: Value::empty(),
        lifetime: Lifetime::Forever,
    };
    for (method, path, expected) in [
        (Method::GET, "/v1/kv/a/b%20c", Operation::Get { key: key.clone() }),
        (Method::PUT, "/v1/kv/a%2Fb%20c", set("a/b c")),
        (
            Method::DELETE,
            "/v1/kv/a/b%20c",
            Operation::Delete { key: key.clone() },
        ),
        (Method::POST, "/v1/kv/a/b%20c/swap", swap),
    ] {
        assert_eq!(head(&method, path, None).unwrap().operation, expected);
    }
    assert_eq!(
        head(&Method::GET, "/v1/kv/x/swap", Some("")).unwrap().operation,
        Operation::Get { key: "x/swap".into() }
    );
}

#[test]
fn bad_heads_are_refused_in_words() {
    assert_eq!(refused(Method::GET, "/", None).0, 404);
    assert_eq!(refused(Method::GET, "/v1/kv/", None).0, 400);
    assert_eq!(refused(Method::PATCH, "/v1/kv/k", None).0, 405);
    assert_eq!(refused(Method::POST, "/v1/kv/k", None).0, 405);
    assert!(
        refused(Method::GET, "/v1/kv/%ff", None)
            .1
            .contains("not valid UTF-8")
    );
    let long = format!("/v1/kv/{}", "k".repeat(crate::KEY_BYTES_MAX + 1));
    assert!(refused(Method::GET, &long, None).1.contains("1025 bytes"));
    assert!(
        refused(Method::GET, "/v1/kv/k", Some("loud=1"))
            .1
            .contains("`loud`")
    );
}

#[test]
fn terms_are_read() {
    let query = "consistent=false&timeoutMs=250&session=3&seq=9&floor=7";
    let terms = head(&Method::PUT, "/v1/kv/k", Some(query)).unwrap().terms;
    let expected = RequestOptions {
        local: true,
        blocking: false,
        timeout: Some(Duration::from_millis(250)),
        request: Some(Ticket { session: 3, seq: 9 }),
        floor: 7,
        first: false,
    };
    assert_eq!(terms, expected);
}

#[test]
fn bad_terms_are_refused_in_words() {
    let key = "/v1/kv/k";
    for (path, query, words) in [
        (
            key,
            "consistent=yes",
            "`consistent` is `yes`: it must be true or false",
        ),
        (key, "timeoutMs=0", "from 1 to 3600000"),
        (key, "timeoutMs=-1", "`-1`"),
        (key, "blocking=true&timeoutMs=5", "no meaning"),
        (key, "blocking=true&blocking=true", "twice"),
        (key, "session=1", "go together"),
        (key, "floor=1", "go together"),
        (key, "session=1&seq=2", "leave `session`"),
        ("/v1/outcome", "", "name the request"),
    ] {
        let (status, sentence) = refused(Method::GET, path, Some(query));
        assert!(sentence.contains(words), "{query}: {sentence}");
        assert_eq!(status, 400);
    }
    let (_, sentence) = refused(Method::POST, "/v1/kv/k/swap", Some("consistent=false"));
    assert!(sentence.contains("always consistent"), "{sentence}");
    assert_eq!(refused(Method::GET, "/v1/sessions", None).0, 405);
}

#[test]
fn names_are_escaped_into_paths() {
    let (_, path) = path::write(&Operation::Get {
        key: "a/b c?%ü".into(),
    });
    assert_eq!(path, "/v1/kv/a/b%20c%3F%25%C3%BC");
}

/// One of each operation, with values that need escapes.
#[expect(clippy::too_many_lines, reason = "each operation has its lines")]
fn all() -> Vec<Operation> {
    let name = || Arc::<str>::from("a/b c?%&=ü");
    let value = || Value::from(&[0xff, 0][..]);
    let lifetime = Lifetime::Millis(5000);
    let ticket = Ticket { session: 7, seq: 8 };
    let compared = [
        Condition::Value(value()),
        Condition::Revision(3),
        Condition::Exists(true),
    ];
    let transaction = Transaction {
        compare: compared
            .into_iter()
            .map(|condition| Comparison {
                key: name(),
                condition,
            })
            .collect(),
        then: vec![Step::Set {
            key: name(),
            value: value(),
            lifetime: Lifetime::Lease(9),
        }],
        otherwise: vec![Step::Delete { key: name() }, Step::Get { key: name() }],
    };
    vec![
        Operation::Get { key: name() },
        Operation::Set {
            key: name(),
            value: value(),
            lifetime,
        },
        Operation::Delete { key: name() },
        Operation::Swap {
            key: name(),
            old: "old".into(),
            new: value(),
            lifetime: Lifetime::Lease(3),
        },
        Operation::Range {
            prefix: name(),
            after: Some(name()),
            limit: 7,
        },
        Operation::DeleteRange { prefix: name() },
        Operation::Transact(transaction),
        Operation::GrantLease { ttl_ms: 3000 },
        Operation::Lease { lease: 1 },
        Operation::KeepAlive { lease: 1 },
        Operation::Revoke { lease: 1 },
        Operation::OpenSession,
        Operation::Outcome { ticket },
        Operation::Cancel { ticket },
        Operation::Outbox,
        Operation::Watch {
            prefix: name(),
            exact: true,
            from: Some(4),
        },
        Operation::Append {
            journal: name(),
            value: value(),
        },
        Operation::Entries {
            journal: name(),
            from: Some(4),
            limit: LIMIT,
        },
        Operation::RemoveJournal { journal: name() },
        Operation::Publish {
            address: name(),
            message: value(),
        },
        Operation::Send {
            address: name(),
            message: value(),
        },
        Operation::Subscribe { address: name() },
        Operation::Reply {
            token: Token {
                member: 1,
                number: 2,
                secret: 3,
            },
            reply: value(),
        },
        Operation::Extract {
            server: name(),
            log: value(),
            position: crate::LogPosition::File {
                identity: name(),
                offset: 7,
            },
            whole_lines: true,
        },
        Operation::Extract {
            server: name(),
            log: value(),
            position: crate::LogPosition::Timestamps { offset: Some(0) },
            whole_lines: false,
        },
    ]
}

#[test]
fn every_operation_is_read_back_from_its_request() {
    let terms = RequestOptions {
        timeout: Some(Duration::from_millis(20)),
        ..RequestOptions::default()
    };
    for operation in all() {
        let Call { method, path, body } = Call::new(&operation, &terms);
        let (path, query) = path.split_once('?').unwrap();
        let mut read = head(&method, path, Some(query)).unwrap();
        assert_eq!(
            body_bytes_max(&operation, 9).is_some(),
            !body.is_empty(),
            "{operation:?}"
        );
        read_body(&mut read.operation, &body, 9 << 10).unwrap();
        assert_eq!((read.operation, read.terms), (operation, terms));
    }
}

#[test]
fn swap_of_the_largest_values_fits_its_body_even_if_every_byte_is_escaped() {
    let value = Value::from(&[1_u8; 100][..]);
    let swap = Operation::Swap {
        key: "k".into(),
        old: value.clone(),
        new: value,
        lifetime: Lifetime::Forever,
    };
    let bytes = body::write(&swap).len();
    assert!(
        (1200..=body_bytes_max(&swap, 100).unwrap()).contains(&bytes),
        "{bytes}"
    );
}
